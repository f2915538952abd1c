//! A line on loopback between a device and its members, which counts, limits and cuts.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use crate::site::Site;

#[derive(Default)]
pub(super) struct Line {
    /// The bytes that the device has sent and received.
    pub(super) sent: AtomicU64,
    pub(super) received: AtomicU64,
    /// The rate towards the members. Without one, the line is as fast as loopback.
    pub(super) bytes_per_second: Option<u64>,
    /// The values of `sent` at which the line has yet to break, the last first.
    pub(super) cuts: Mutex<Vec<u64>>,
    /// The connections whose members have not noticed their cut.
    pub(super) lingering: Mutex<Vec<TcpStream>>,
}

impl Line {
    /// Returns an address that leads to a member.
    pub(super) fn to(self: &Arc<Self>, site: &Site) -> String {
        let member = super::address_of(site);
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();

        let line = Arc::clone(self);
        thread::spawn(move || {
            for device in listener.incoming().flatten() {
                if let Ok(member) = TcpStream::connect(&member) {
                    line.carry(device, member);
                }
            }
        });
        address
    }

    pub(super) fn total(&self) -> u64 {
        self.sent.load(SeqCst) + self.received.load(SeqCst)
    }

    fn carry(self: &Arc<Self>, device: TcpStream, member: TcpStream) {
        for stream in [&device, &member] {
            stream.set_nodelay(true).unwrap();
        }

        let line = Arc::clone(self);
        let mut from = member.try_clone().unwrap();
        let mut to = device.try_clone().unwrap();
        thread::spawn(move || {
            let mut bytes = [0; 16_000];
            while let Ok(count @ 1..) = from.read(&mut bytes)
                && to.write_all(&bytes[..count]).is_ok()
            {
                line.received.fetch_add(count as u64, SeqCst);
            }
            drop(to.shutdown(Shutdown::Both));
        });

        let line = Arc::clone(self);
        thread::spawn(move || line.carry_up(device, member));
    }

    fn carry_up(&self, mut device: TcpStream, mut member: TcpStream) {
        let mut bytes = vec![0; self.bytes_per_second.map_or(64_000, |_| 1_400)];
        let mut free_at = Instant::now();

        while let Ok(count @ 1..) = device.read(&mut bytes) {
            if let Some(rate) = self.bytes_per_second {
                // The slack makes up for late wake-ups, but an idle line saves no credit.
                let earliest = Instant::now() - Duration::from_millis(10);
                free_at =
                    free_at.max(earliest) + Duration::from_micros(count as u64 * 1_000_000 / rate);
                thread::sleep(free_at.saturating_duration_since(Instant::now()));
            }

            let sent = self.sent.fetch_add(count as u64, SeqCst);
            let mut cuts = self.cuts.lock().unwrap();
            if cuts.pop_if(|it| *it <= sent).is_some() {
                drop(device.shutdown(Shutdown::Both));
                // The member notices only every second cut.
                if cuts.len().is_multiple_of(2) {
                    return self.lingering.lock().unwrap().push(member);
                }
                break;
            }
            drop(cuts);

            if member.write_all(&bytes[..count]).is_err() {
                break;
            }
        }
        drop(member.shutdown(Shutdown::Both));
    }
}
