//! The proof that a guest reads its boot medium: it takes an address that only the medium names.

use std::{io, net::Ipv4Addr, time::Duration};

use clap::{Args, ValueEnum};
use dcs_proto::{
    MachineError,
    error::Reason,
    v1::{self, machine_service_server::MachineService},
};
use formats::trial::Step;
use ipnet::Ipv4Net;
use tokio::{
    net::TcpStream,
    time::{Instant, timeout},
};
use tonic::Request;

use super::{
    Finding, POLL, Trial,
    boot_data::{self, BootFormat, Network},
    seen,
};

/// Timeout for connecting to the address.
const CONNECT: Duration = Duration::from_secs(3);

/// Time after which a guest is restarted that got its medium late, and whose tools report no address.
const RESET_WITH_TOOLS: Duration = Duration::from_secs(120);

/// Options of `check --create` for the guest.
#[derive(Args, Clone, Default)]
pub struct GuestOptions {
    /// Unused IPv4 address that the boot medium gives the VM of --create. The check passes only if
    /// the guest takes it
    #[arg(long, value_name = "IP", requires_all = ["create", "mask"])]
    pub address: Option<Ipv4Addr>,
    /// Network mask of --address, such as 24 or 255.255.255.0
    #[arg(long, value_parser = prefix_length, requires = "address")]
    pub mask: Option<u8>,
    /// Default gateway for --address
    #[arg(long, value_name = "IP", requires = "address")]
    pub gateway: Option<Ipv4Addr>,
    /// How the VM template reads its boot medium
    #[arg(long, value_enum, default_value = "ignition", requires = "address")]
    pub boot_format: BootFormat,
    /// Time in which the guest must take --address
    #[arg(
        long,
        value_name = "SECONDS",
        default_value_t = 600,
        requires = "address"
    )]
    pub boot_timeout: u64,
    /// TCP port to connect to at --address. An answer shows that the address is in use, also
    /// without guest tools
    #[arg(long, value_name = "PORT", default_value_t = 22, requires = "address")]
    pub probe_port: u16,
}

fn prefix_length(text: &str) -> Result<u8, String> {
    let length = text
        .parse()
        .ok()
        .or_else(|| ipnet::ipv4_mask_to_prefix(text.parse().ok()?).ok());
    length
        .filter(|length| (1..=32).contains(length))
        .ok_or_else(|| "must be such as 24 or 255.255.255.0".to_owned())
}

impl GuestOptions {
    /// Returns the settings of the guest's first NIC, or `None` without an address.
    fn network(&self) -> Result<Option<Network>, MachineError> {
        let invalid = |message: String| MachineError::new(Reason::Invalid, message);
        let (Some(ip), Some(mask), gateway) = (self.address, self.mask, self.gateway) else {
            return Ok(None);
        };
        let address =
            Ipv4Net::new(ip, mask).map_err(|error| invalid(format!("--mask: {error}")))?;
        let is_host = |ip: Ipv4Addr| {
            let is_reserved = mask < 31 && [address.network(), address.broadcast()].contains(&ip);
            address.contains(&ip) && !is_reserved && !ip.is_multicast() && !ip.is_unspecified()
        };
        if !is_host(ip) {
            return Err(invalid(format!(
                "--address: a host cannot have {address}; correct it or --mask"
            )));
        }
        if let Some(gateway) = gateway.filter(|gateway| !is_host(*gateway) || *gateway == ip) {
            let network = address.trunc();
            return Err(invalid(format!(
                "--gateway: {gateway} is not another host in {network}; correct it or --mask"
            )));
        }
        Ok(Some(Network { address, gateway }))
    }

    /// Returns the content of the boot medium for a VM.
    pub(super) fn medium(&self, vm: &v1::Machine) -> Result<v1::PutBootMediaRequest, MachineError> {
        let Some(network) = self.network()? else {
            return Ok(boot_data::empty());
        };
        let Some(nic) = vm
            .nics
            .iter()
            .min_by_key(|nic| nic.sequence)
            .filter(|nic| !nic.mac.is_empty())
        else {
            let message = "the VM has no NIC with a MAC address; add a NIC to the VM template, or \
                           set --port-group";
            return Err(MachineError::new(Reason::Unsupported, message));
        };
        Ok(boot_data::with_network(
            self.boot_format,
            network,
            &nic.mac,
            &vm.uuid,
        ))
    }
}

/// Whether a host has an address: it accepts or refuses a connection. On loopback, the own kernel
/// refuses for all.
async fn answers(address: Ipv4Addr, port: u16) -> bool {
    match timeout(CONNECT, TcpStream::connect((address, port))).await {
        Ok(Ok(_)) => true,
        Ok(Err(error)) => {
            error.kind() == io::ErrorKind::ConnectionRefused && !address.is_loopback()
        }
        Err(_) => false,
    }
}

impl<R: FnMut(Finding)> Trial<'_, R> {
    /// Checks that the address is valid, and that nothing uses it. Its user would be disturbed, and
    /// pass the check.
    pub(super) async fn check_address(
        &mut self,
        options: &GuestOptions,
    ) -> Result<(), MachineError> {
        let Some(address) = options.address else {
            return Ok(());
        };
        self.begin(Step::Address)?;
        options.network()?;
        let session = self.session.clone();
        let port = options.probe_port;
        let request = v1::FindMachinesRequest {
            session,
            address: address.to_string(),
            ..Default::default()
        };
        let user = match seen(self.service.find_machines(Request::new(request)).await)?
            .machines
            .first()
        {
            Some(vm) => format!("VM {} has it", vm.name),
            None if answers(address, port).await => format!("a host answers on port {port}"),
            None => {
                self.end(&format!(
                    ", no VM reports {address}, and nothing answers on port {port}"
                ));
                return Ok(());
            }
        };
        Err(MachineError::new(
            Reason::Conflict,
            format!("--address: {address} is in use, as {user}; set an unused one"),
        ))
    }

    /// Waits until the guest has the address. A guest that may have looked for its medium before
    /// it was attached gets one restart, as from the controller.
    pub(super) async fn wait_for_guest(
        &mut self,
        options: &GuestOptions,
        urn: &str,
        mut is_medium_late: bool,
    ) -> Result<(), MachineError> {
        let Some(address) = options.address else {
            return Ok(());
        };
        self.begin(Step::BootGuest)?;
        let mut booted = Instant::now();
        let port = options.probe_port;
        loop {
            let vm = self.read_vm(urn).await?;
            if vm
                .nics
                .iter()
                .any(|nic| nic.addresses.contains(&address.to_string()))
            {
                self.end(&format!(", the guest tools report {address}"));
                return Ok(());
            }
            if answers(address, port).await {
                self.end(&format!(", the guest answers at {address}:{port}"));
                return Ok(());
            }
            let is_overdue = booted.elapsed().as_secs() >= options.boot_timeout;
            let has_booted = vm.tools_running && booted.elapsed() >= RESET_WITH_TOOLS;
            if is_medium_late && (is_overdue || has_booted) {
                self.reset_vm(urn).await?;
                is_medium_late = false;
                booted = Instant::now();
            } else if is_overdue {
                self.cure = Some(cure(options));
                return Err(MachineError::new(
                    Reason::Unsupported,
                    failure(options, address, &vm),
                ));
            }
            self.check_interruption()?;
            tokio::time::sleep(POLL).await;
        }
    }
}

/// Says what shows that a guest does not have its address.
fn failure(options: &GuestOptions, address: Ipv4Addr, vm: &v1::Machine) -> String {
    let seconds = options.boot_timeout;
    let port = options.probe_port;
    let evidence = if vm.tools_running {
        "its guest tools do not report it".to_owned()
    } else {
        format!("it has no running guest tools, and does not answer on port {port}")
    };
    format!("the guest did not take {address} within {seconds} s: {evidence}")
}

fn cure(options: &GuestOptions) -> String {
    let format = options.boot_format.to_possible_value().unwrap_or_default();
    format!(
        "check that the VM template has never been started and reads --boot-format {}, its \
         firmware, and that --port-group has this network",
        format.get_name()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_both_forms_of_a_mask() {
        assert_eq!(["24", "255.255.240.0"].map(prefix_length), [Ok(24), Ok(20)]);
        assert!(
            ["0", "33", "255.0.255.0", "/24"]
                .into_iter()
                .all(|text| prefix_length(text).is_err())
        );
    }

    #[test]
    fn refuses_addresses_that_a_host_cannot_have() {
        for (address, gateway, expected) in [
            (
                "10.0.0.0",
                "10.0.0.1",
                "--address: a host cannot have 10.0.0.0/24",
            ),
            ("10.0.0.255", "10.0.0.1", "--address"),
            (
                "10.0.0.2",
                "10.0.1.1",
                "--gateway: 10.0.1.1 is not another host in 10.0.0.0/24",
            ),
            ("10.0.0.2", "10.0.0.2", "--gateway"),
        ] {
            let address = address.parse().ok();
            let gateway = gateway.parse().ok();
            let error = GuestOptions {
                address,
                gateway,
                mask: Some(24),
                ..Default::default()
            }
            .network()
            .unwrap_err();
            assert!(error.message.starts_with(expected), "{error}");
        }
    }
}
