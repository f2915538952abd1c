//! The interfaces and routes of this machine.

use std::net::{Ipv4Addr, Ipv6Addr};

/// Returns the number of the interface with this address, or 0, which lets the system choose one.
pub fn interface_of(address: Ipv6Addr) -> u32 {
    let interfaces = std::fs::read_to_string("/proc/net/if_inet6").unwrap_or_default();
    interface_in(&interfaces, address).unwrap_or(0)
}

/// Finds the interface in the table of the kernel, which contains addresses and interface numbers
/// in hexadecimal digits.
fn interface_in(interfaces: &str, address: Ipv6Addr) -> Option<u32> {
    let mut fields = interfaces.lines().map(str::split_whitespace);
    fields.find_map(|mut fields| {
        let listed = u128::from_str_radix(fields.next()?, 16).ok()?;
        let interface = u32::from_str_radix(fields.next()?, 16).ok()?;
        (listed == address.to_bits()).then_some(interface)
    })
}

/// Returns the default gateway of this machine.
pub fn default_gateway() -> Option<Ipv4Addr> {
    let routes = std::fs::read_to_string("/proc/net/route").ok()?;
    gateway_in(&routes)
}

/// Returns the gateway of the default route with the lowest metric in the table of the kernel.
fn gateway_in(routes: &str) -> Option<Ipv4Addr> {
    let defaults = routes.lines().skip(1).filter_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let [_, "00000000", gateway, _, _, _, metric, "00000000", ..] = fields.as_slice() else {
            return None;
        };
        // The digits are in the byte order of the machine.
        let gateway = u32::from_str_radix(gateway, 16).ok()?;
        let metric: u32 = metric.parse().ok()?;
        (gateway != 0).then(|| (metric, Ipv4Addr::from(gateway.to_ne_bytes())))
    });
    defaults.min().map(|(_, gateway)| gateway)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_interface_of_an_ipv6_address_is_found() {
        let table = "fe800000000000000000000000000001 02 40 20 80     eth0\n\
                     fd770000000000000000000000000001 1f 40 00 80     eth1\n";
        let at = |address: &str| interface_in(table, address.parse().unwrap());
        assert_eq!(at("fd77::1"), Some(0x1f));
        assert_eq!(at("fe80::1"), Some(2));
        assert_eq!(at("fd77::2"), None);
        assert_eq!(interface_in("garbage", Ipv6Addr::LOCALHOST), None);
    }

    #[test]
    #[cfg(target_endian = "little")]
    fn the_nearest_default_route_is_found() {
        let head =
            "Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\tWindow\tIRTT\n";
        let lan = "eth0\t0001A8C0\t00000000\t0001\t0\t0\t0\t00FFFFFF\t0\t0\t0\n";
        let far = "wlan0\t00000000\t0100000A\t0003\t0\t0\t600\t00000000\t0\t0\t0\n";
        let near = "eth0\t00000000\t0101A8C0\t0003\t0\t0\t100\t00000000\t0\t0\t0\n";
        let found = gateway_in(&[head, lan, far, near].concat());
        assert_eq!(found, Some(Ipv4Addr::new(192, 168, 1, 1)));
        assert_eq!(gateway_in(&[head, lan].concat()), None);
        assert_eq!(gateway_in("garbage\n\u{0}"), None);
    }
}
