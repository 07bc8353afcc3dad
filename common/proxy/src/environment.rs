//! The variables `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`.

use url::Url;

use crate::{InvalidProxy, Proxy, exceptions};

/// Returns the proxy that the environment sets for the URL of a server. An invalid variable is an
/// error only if it applies to this server.
pub fn for_server(url: &str) -> Result<Option<Proxy>, InvalidProxy> {
    select(url, |name| std::env::var(name).ok())
}

fn select(
    url: &str,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<Option<Proxy>, InvalidProxy> {
    // The client reports an invalid URL.
    let Ok(server) = Url::parse(url) else {
        return Ok(None);
    };
    let first_set = |names: [&'static str; 2]| {
        names
            .into_iter()
            .filter_map(|name| Some((name, variable(name)?)))
            .find(|(_, value)| !value.is_empty())
    };
    let setting = match server.scheme() {
        "https" => first_set(["HTTPS_PROXY", "https_proxy"]),
        "http" => first_set(["HTTP_PROXY", "http_proxy"]),
        _ => None,
    };
    let (_, no_proxy) = first_set(["NO_PROXY", "no_proxy"]).unwrap_or_default();
    match setting {
        Some((name, value)) if !exceptions::is_direct(&server, &no_proxy) => {
            Proxy::parse(name, &value).map(Some)
        }
        _ => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_variables_of_the_scheme_in_upper_case_first() {
        for (scheme, variables, expected) in [
            (
                "https",
                "HTTPS_PROXY=upper https_proxy=lower",
                Some("upper"),
            ),
            ("https", "HTTPS_PROXY= https_proxy=lower", Some("lower")),
            ("https", "HTTP_PROXY=plain ALL_PROXY=all", None),
            ("http", "HTTPS_PROXY=secure http_proxy=plain", Some("plain")),
            (
                "https",
                "HTTPS_PROXY=upper NO_PROXY=other no_proxy=*",
                Some("upper"),
            ),
            ("https", "HTTPS_PROXY=ftp://invalid no_proxy=server", None),
        ] {
            let variable = |name: &str| {
                variables
                    .split(' ')
                    .find_map(|pair| pair.strip_prefix(&format!("{name}=")))
                    .map(str::to_owned)
            };
            let proxy = select(&format!("{scheme}://server"), variable).unwrap();
            assert_eq!(
                proxy.map(|proxy| proxy.to_string()).as_deref(),
                expected,
                "{variables}"
            );
        }
    }
}
