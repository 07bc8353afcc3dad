//! Bounds what a workload cluster can make a provider hold and decode at once. Its users control
//! the number and the size of its objects.

use std::{error::Error, fmt::Debug, iter};

use futures::StreamExt;
use http_body_util::{BodyStream, StreamBody};
use kube::{Api, api::ListParams, client::DynBody};
use serde::de::DeserializeOwned;
use tower::BoxError;

/// Limit of a response, or of one event of a watch, in MiB.
const LIMIT_MIB: usize = 16;
/// Objects per page of a list, unless they are too large for that.
const PAGE_SIZE: u32 = 100;

#[derive(Debug, thiserror::Error)]
#[error("the response exceeds {LIMIT_MIB} MiB; delete some of the objects that were requested")]
struct TooLarge;

/// Returns whether a request has failed because its response exceeds the limit.
pub fn is_too_large(error: &kube::Error) -> bool {
    let first: &dyn Error = error;
    iter::successors(Some(first), |cause| (*cause).source()).any(<dyn Error>::is::<TooLarge>)
}

/// Makes a body fail at the limit. In a watch, each line is an event.
pub(crate) fn limited(body: Box<DynBody>, is_watch: bool) -> Box<DynBody> {
    let mut size = 0;
    Box::new(StreamBody::new(BodyStream::new(body).map(move |frame| {
        let frame = frame?;
        let data = frame.data_ref().map_or(&[][..], |data| data);
        size += data.len();
        if size > LIMIT_MIB << 20 {
            return Err(BoxError::from(TooLarge));
        }
        if is_watch && let Some(rest) = data.iter().rev().position(|byte| *byte == b'\n') {
            size = rest;
        }
        Ok(frame)
    })))
}

/// Lists objects, and keeps only what `select` returns for each.
pub async fn list<K: Clone + Debug + DeserializeOwned, T>(
    api: &Api<K>,
    parameters: ListParams,
    mut select: impl FnMut(K) -> Option<T>,
) -> kube::Result<Vec<T>> {
    let mut selected = Vec::new();
    for_each(api, parameters, |object| selected.extend(select(object))).await?;
    Ok(selected)
}

/// Visits objects page by page. Other tasks run between the pages.
pub async fn for_each<K: Clone + Debug + DeserializeOwned>(
    api: &Api<K>,
    mut parameters: ListParams,
    mut visit: impl FnMut(K),
) -> kube::Result<()> {
    let mut page_size = PAGE_SIZE;
    loop {
        parameters.limit = Some(page_size);
        let page = match api.list(&parameters).await {
            Err(error) if page_size > 1 && is_too_large(&error) => {
                page_size /= 10;
                continue;
            }
            page => page?,
        };
        page.items.into_iter().for_each(&mut visit);
        parameters.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
        if parameters.continue_token.is_none() {
            return Ok(());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use bytes::Bytes;
    use http_body_util::BodyExt;
    use k8s_openapi::api::core::v1::ConfigMap;
    use kube::{Client, client::Body};
    use serde_json::json;

    use super::*;

    fn body(parts: Vec<Vec<u8>>) -> Box<DynBody> {
        let frame = |part| Ok(hyper::body::Frame::data(Bytes::from(part)));
        Box::new(StreamBody::new(futures::stream::iter(parts).map(frame)))
    }

    #[tokio::test]
    async fn a_watch_is_limited_only_in_each_event() {
        let passes = async |last: u8, is_watch| {
            let mut part = vec![b' '; 1 << 20];
            part.push(last);
            let body = limited(body(vec![part; LIMIT_MIB]), is_watch);
            body.collect().await.is_ok()
        };
        assert!(passes(b'\n', true).await);
        assert!(!passes(b' ', true).await && !passes(b'\n', false).await);
    }

    #[tokio::test]
    async fn large_objects_are_listed_in_smaller_pages() {
        const COUNT: usize = 25;
        let server = tower::service_fn(async |request: http::Request<Body>| {
            let pairs = request.uri().query().unwrap().split('&');
            let query: BTreeMap<_, _> = pairs.filter_map(|pair| pair.split_once('=')).collect();
            let number = |name| query.get(name).map_or(0, |text| text.parse().unwrap());
            let end = COUNT.min(number("continue") + number("limit"));
            let item = json!({"data": {"large": "x".repeat(1 << 20)}});
            let page = json!({
                "metadata": {"continue": (end < COUNT).then(|| end.to_string())},
                "items": vec![item; end - number("continue")],
            });
            let page = limited(body(vec![page.to_string().into_bytes()]), false);
            Ok::<_, BoxError>(http::Response::new(page))
        });
        let api = Api::<ConfigMap>::all(Client::new(server, "default"));
        let listed = list(&api, ListParams::default(), |_| Some(())).await;
        assert_eq!(listed.unwrap().len(), COUNT);
    }
}
