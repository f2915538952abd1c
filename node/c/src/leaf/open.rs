//! The options of a leaf, and the functions that open it.

use core::ffi::{c_char, c_int};
use core::slice;
use std::path::Path;

use meshwork_guest::{OpenDescriptors, on_quiet_thread};
use meshwork_leaf::{Leaf, LeafOptions, WhenFull};

use super::handle::Handle;
use super::lent::Lent;
use super::merges::{MergeFunction, merges_of};
use crate::answer::{Failure, OK, call, text, text_or_none};

/// `meshwork_leaf_options` of the header. Its layout is released, and cannot grow.
#[repr(C)]
struct ReadingOptions<'a> {
    device: *const c_char,
    key: Option<&'a [u8; 32]>,
    readings_bytes: u64,
    drops_oldest: c_int,
}

/// `meshwork_leaf_config` of the header. New fields go to its end.
#[derive(Clone, Copy, Default)]
#[repr(C)]
struct Config<'a> {
    size: usize,
    device: *const c_char,
    key: Option<&'a [u8; 32]>,
    addresses: *const *const c_char,
    proxy: *const c_char,
    merges: *const MergeFunction,
    merges_count: usize,
    drops_oldest: c_int,
    queue_bytes: u64,
    readings_bytes: u64,
    uploads_bytes: u64,
}

type NewHandle = *mut *const Lent<Handle>;

impl Config<'_> {
    /// Copies the caller's options, which may come from the header of a later release.
    unsafe fn read(config: *const Self) -> Result<Self, Failure> {
        if config.is_null() {
            return Ok(Self::default());
        }

        // SAFETY: each version of the structure begins with its size.
        let size = unsafe { config.cast::<usize>().read() };
        let further = size.checked_sub(size_of::<Self>()).filter(|it| *it < 4096);
        let further = further.ok_or_else(|| {
            Failure::invalid("set the field `size` of the options to sizeof(meshwork_leaf_config)")
        })?;

        // SAFETY: the caller's structure has this size, as the header requires.
        let later = unsafe { slice::from_raw_parts(config.add(1).cast::<u8>(), further) };
        if later.iter().any(|byte| *byte != 0) {
            let why = "the options have a field of a later release: upgrade the library";
            return Err(Failure::invalid(why));
        }

        // SAFETY: the same as above.
        Ok(unsafe { config.read() })
    }

    unsafe fn options(self) -> Result<LeafOptions, Failure> {
        // SAFETY: the caller's pointers are valid, as the header requires.
        unsafe {
            let mut options = self.limits();
            if let Some(device) = text_or_none("device", self.device)? {
                options = options.device(device);
            }
            if let Some(key) = self.key {
                options = options.encryption_key(*key);
            }
            if let Some(proxy) = text_or_none("proxy", self.proxy)? {
                options = options.proxy(proxy);
            }

            let mut next = self.addresses;
            while let Some(address) = next.as_ref().filter(|it| !it.is_null()) {
                options = options.address(text("an address", *address)?);
                next = next.add(1);
            }

            let functions = match self.merges_count {
                0 => &[],
                _ if self.merges.is_null() => return Err(Failure::invalid("`merges` is missing")),
                count => slice::from_raw_parts(self.merges, count),
            };
            Ok(options.merges(merges_of(functions)?))
        }
    }

    fn limits(self) -> LeafOptions {
        let when_full = match self.drops_oldest {
            0 => WhenFull::Refuse,
            _ => WhenFull::DropOldest,
        };
        let readings_bytes = match self.readings_bytes {
            0 => LeafOptions::READINGS_BYTES,
            bytes => bytes,
        };

        let mut options = Leaf::options().readings(readings_bytes, when_full);
        if self.queue_bytes > 0 {
            options = options.queue_bytes(self.queue_bytes.try_into().unwrap_or(usize::MAX));
        }
        if self.uploads_bytes > 0 {
            options = options.uploads(self.uploads_bytes);
        }
        options
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn meshwork_leaf_open(
    folder: *const c_char,
    ticket: *const c_char,
    device: *const c_char,
    leaf: NewHandle,
) -> c_int {
    let config = Config {
        device,
        ..Config::default()
    };
    // SAFETY: the caller's pointers are valid, as the header requires. This holds for all functions
    // below.
    unsafe { open_or_join(folder, ticket, Ok(config), leaf) }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn meshwork_leaf_open_encrypted(
    folder: *const c_char,
    key: Option<&[u8; 32]>,
    ticket: *const c_char,
    device: *const c_char,
    leaf: NewHandle,
) -> c_int {
    let config = key.map(|_| Config {
        device,
        key,
        ..Config::default()
    });
    // SAFETY: see `meshwork_leaf_open`.
    unsafe { open_or_join(folder, ticket, config.ok_or("there is no key"), leaf) }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn meshwork_leaf_open_with(
    folder: *const c_char,
    ticket: *const c_char,
    options: Option<&ReadingOptions<'_>>,
    leaf: NewHandle,
) -> c_int {
    let config = options.map(|it| Config {
        device: it.device,
        key: it.key,
        readings_bytes: it.readings_bytes,
        drops_oldest: it.drops_oldest,
        ..Config::default()
    });
    // SAFETY: see `meshwork_leaf_open`.
    unsafe { open_or_join(folder, ticket, config.ok_or("there are no options"), leaf) }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn meshwork_leaf_start(
    folder: *const c_char,
    ticket: *const c_char,
    config: *const Config<'_>,
    leaf: NewHandle,
) -> c_int {
    // SAFETY: see `meshwork_leaf_open`.
    call(|| unsafe {
        Lent::hand_out(leaf, || {
            let options = Config::read(config)?.options()?;
            start(
                text("folder", folder)?,
                text_or_none("ticket", ticket)?,
                options,
            )
        })?;
        Ok(OK)
    })
}

unsafe fn open_or_join(
    folder: *const c_char,
    ticket: *const c_char,
    config: Result<Config<'_>, &str>,
    leaf: NewHandle,
) -> c_int {
    // SAFETY: see `meshwork_leaf_open`.
    call(|| unsafe {
        Lent::hand_out(leaf, || {
            let options = config.map_err(Failure::invalid)?.options()?;
            start(
                text("folder", folder)?,
                Some(text("ticket", ticket)?),
                options,
            )
        })?;
        Ok(OK)
    })
}

fn start(folder: &str, ticket: Option<&str>, options: LeafOptions) -> Result<Handle, Failure> {
    let before = OpenDescriptors::list();
    let leaf = on_quiet_thread(|| match ticket {
        Some(ticket) => options.open_or_join(folder, ticket),
        None => options.open(folder),
    })?;

    let lock = Path::new(folder).join("leaf.lock");
    Ok(Handle::new(leaf, before.parent_only(&[lock], &[])))
}
