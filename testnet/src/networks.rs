//! A cloud and sites whose firewalls block inbound connections, each in its own network namespace.
//!
//! The sites connect to the cloud, but not to each other. Everything disappears with the processes inside.

use std::net::Ipv4Addr;
use std::path::Path;

use crate::error::TestnetError;
use crate::netns::Namespace;
use crate::tool::Tool;

/// Blocks inbound connections and counts the attempts.
const FIREWALL: &str = r#"
nft -f - <<'END'
table inet firewall {
  chain inbound {
    type filter hook input priority 0; policy drop;
    ct state established,related accept
    iifname "lo" accept
    tcp flags & (fin|syn|rst|ack) == syn counter
  }
}
END
"#;

/// Blocks outbound UDP.
const NO_UDP: &str = r#"
nft -f - <<'END'
table inet firewall {
  chain outbound {
    type filter hook output priority 0; policy accept;
    oifname "wan" meta l4proto udp drop
  }
}
END
"#;

/// The networks. Processes that are started in one of them belong to it.
#[derive(Debug)]
pub(crate) struct Networks {
    pub cloud: Namespace,
    pub sites: Vec<Namespace>,
    shell: Tool,
}

impl Networks {
    /// Creates the networks with these addresses, which share a /24. Appends its commands to `transcript`.
    ///
    /// # Errors
    /// [`TestnetError::Unprivileged`] without root, [`TestnetError::Command`].
    pub fn connect(cloud: &[Ipv4Addr], sites: &[&[Ipv4Addr]], transcript: &Path) -> Result<Self, TestnetError> {
        let namespaces = sites.iter().map(|_| Namespace::new()).collect::<Result<Vec<_>, _>>()?;
        let shell = Tool::new(Path::new("/bin/sh"), transcript).with(["-ec"]);
        let made = Self { cloud: Namespace::new()?, sites: namespaces, shell };
        made.run(&made.cloud, "ip link add wan type bridge")?;
        made.open(&made.cloud, cloud)?;
        for (number, (site, addresses)) in made.sites.iter().zip(sites).enumerate() {
            let cable = format!(
                "ip link add site-{number} type veth peer name wan netns {}\nip link set site-{number} master wan up",
                site.path().display()
            );
            made.run(&made.cloud, &cable)?;
            made.open(site, addresses)?;
            made.run(site, FIREWALL)?;
        }
        Ok(made)
    }

    /// Enables a network and gives it its addresses.
    fn open(&self, network: &Namespace, addresses: &[Ipv4Addr]) -> Result<(), TestnetError> {
        let addresses = addresses.iter().map(|address| format!("ip addr add {address}/24 dev wan\n"));
        let script = format!("ip link set lo up\nip link set wan up\n{}", addresses.collect::<String>());
        self.run(network, &script).map(drop)
    }

    /// Blocks the sites' outbound UDP.
    ///
    /// # Errors
    /// [`TestnetError::Command`].
    pub(crate) fn block_udp(&self) -> Result<(), TestnetError> {
        self.sites.iter().try_for_each(|site| self.run(site, NO_UDP).map(drop))
    }

    /// Returns how many TCP connections the firewalls blocked.
    ///
    /// # Errors
    /// [`TestnetError::Command`]; [`TestnetError::Unexpected`] if a counter cannot be read.
    pub(crate) fn blocked(&self) -> Result<u64, TestnetError> {
        let count = |site| {
            let shown = self.run(site, "nft list chain inet firewall inbound")?;
            let packets =
                shown.split_once("counter packets ").and_then(|(_, rest)| rest.split(' ').next()?.parse::<u64>().ok());
            packets.ok_or_else(|| TestnetError::Unexpected(format!("the firewall has no counter: {shown}")))
        };
        self.sites.iter().map(count).sum()
    }

    fn run(&self, network: &Namespace, script: &str) -> Result<String, TestnetError> {
        let answer = network.within(|| self.shell.run([script]))??;
        if !answer.succeeded() {
            return Err(answer.failed());
        }
        Ok(String::from_utf8_lossy(&answer.stdout).into_owned())
    }
}
