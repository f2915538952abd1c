//! The functions of `include/meshwork.h`.

use core::ffi::{c_char, c_int, c_uint, c_void};
use core::ptr;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use meshwork_guest::GuestMesh;
use meshwork_node::config::NetLimits;
use meshwork_node::encryption::UnlockedFolder;
use meshwork_node::setup::SetupOptions;
use meshwork_node::{BlockingMesh, ChangeError, Namespace, Prefix, Ticket, Watch, WatchEvent};

use crate::answer::{
    Each, Failure, NOTHING, OK, bytes, call, fields, give, give_value, set, text, text_or_none,
    visitor,
};

/// Changes under a prefix.
#[derive(Debug)]
pub struct MeshworkWatch {
    watch: Watch,
    node: Arc<GuestMesh>,
}

/// `meshwork_options` of the header.
#[repr(C)]
#[derive(Clone, Copy, Debug, Default)]
pub struct MeshworkOptions<'a> {
    listen: *const c_char,
    key: Option<&'a [u8; 32]>,
    nearby: c_int,
}

impl MeshworkOptions<'_> {
    fn at(listen: *const c_char) -> Self {
        Self {
            listen,
            ..Self::default()
        }
    }

    unsafe fn address(self) -> Result<Option<SocketAddr>, Failure> {
        // SAFETY: the caller's pointer is valid, as the header requires.
        let listen = unsafe { text_or_none("listen", self.listen)? };
        listen.map(str::parse).transpose().map_err(Failure::invalid)
    }

    fn unlock(self, folder: &str) -> Result<Option<UnlockedFolder>, Failure> {
        self.key.map(|key| unlock(folder, Some(key))).transpose()
    }

    fn limits(self) -> NetLimits {
        NetLimits {
            nearby: self.nearby != 0,
            ..NetLimits::default()
        }
    }
}

unsafe fn known<'a>(node: *const GuestMesh) -> Result<&'a GuestMesh, Failure> {
    // SAFETY: the pointer comes from this library, and the caller has not stopped the node, as the
    // header requires.
    let node = unsafe { node.as_ref() };
    let node = node.ok_or_else(|| Failure::invalid("there is no node"))?;
    node.check().map_err(Failure::forked)?;
    Ok(node)
}

/// Returns the node, and the namespace and name of a key.
unsafe fn at<'a>(
    node: *const GuestMesh,
    key: *const c_char,
) -> Result<(&'a GuestMesh, Namespace, &'a str), Failure> {
    // SAFETY: the caller's pointers are valid, as the header requires.
    let (node, key) = unsafe { (known(node)?, text("key", key)?) };
    let (namespace, name) = node.place(key).map_err(Failure::invalid)?;
    Ok((node, namespace, name))
}

unsafe fn hand_out(node: GuestMesh, to: *mut *const GuestMesh) -> Result<c_int, Failure> {
    // SAFETY: the caller's pointer is valid, as the header requires.
    unsafe { set(to, Arc::into_raw(Arc::new(node)))? };
    Ok(OK)
}

/// See the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn meshwork_open(
    folder: *const c_char,
    mesh_name: *const c_char,
    listen: *const c_char,
    node: *mut *const GuestMesh,
) -> c_int {
    // SAFETY: the caller's pointers are valid, as the header requires. This holds for all functions
    // below.
    unsafe { meshwork_open_with(folder, mesh_name, Some(&MeshworkOptions::at(listen)), node) }
}

/// See the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn meshwork_open_with(
    folder: *const c_char,
    mesh_name: *const c_char,
    options: Option<&MeshworkOptions<'_>>,
    node: *mut *const GuestMesh,
) -> c_int {
    let options = options.copied().unwrap_or_default();
    // SAFETY: see `meshwork_open`.
    call(|| unsafe {
        set(node, ptr::null())?;
        let (folder, mesh_name) = (text("folder", folder)?, text("mesh", mesh_name)?);
        let (listen, _unlocked) = (options.address()?, options.unlock(folder)?);
        let limits = options.limits();

        let open = || BlockingMesh::open_with(folder, mesh_name, listen, limits);
        let opened = GuestMesh::start(folder, open);
        hand_out(opened.map_err(Failure::failed)?, node)
    })
}

/// See the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn meshwork_join(
    folder: *const c_char,
    ticket: *const c_char,
    name: *const c_char,
    listen: *const c_char,
    node: *mut *const GuestMesh,
) -> c_int {
    // SAFETY: see `meshwork_open`.
    unsafe {
        meshwork_join_with(
            folder,
            ticket,
            name,
            Some(&MeshworkOptions::at(listen)),
            node,
        )
    }
}

/// See the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn meshwork_join_with(
    folder: *const c_char,
    ticket: *const c_char,
    name: *const c_char,
    options: Option<&MeshworkOptions<'_>>,
    node: *mut *const GuestMesh,
) -> c_int {
    let options = options.copied().unwrap_or_default();
    // SAFETY: see `meshwork_open`.
    call(|| unsafe {
        set(node, ptr::null())?;
        let (folder, ticket) = (text("folder", folder)?, text("ticket", ticket)?);
        let ticket: Ticket = ticket.parse().map_err(Failure::invalid)?;
        let setup = SetupOptions {
            name: text_or_none("name", name)?.map(str::to_owned),
            listen: options.address()?,
            ..SetupOptions::default()
        };
        let _unlocked = options.unlock(folder)?;
        let limits = options.limits();

        let join = || BlockingMesh::join_with(folder, &ticket, &setup, limits);
        let joined = GuestMesh::start(folder, join);
        hand_out(joined.map_err(Failure::failed)?, node)
    })
}

/// See the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn meshwork_open_encrypted(
    folder: *const c_char,
    key: Option<&[u8; 32]>,
    mesh_name: *const c_char,
    listen: *const c_char,
    node: *mut *const GuestMesh,
) -> c_int {
    // SAFETY: see `meshwork_open`.
    call(|| unsafe {
        set(node, ptr::null())?;
        let _unlocked = unlock(text("folder", folder)?, key)?;
        Ok(meshwork_open(folder, mesh_name, listen, node))
    })
}

/// See the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn meshwork_join_encrypted(
    folder: *const c_char,
    key: Option<&[u8; 32]>,
    ticket: *const c_char,
    name: *const c_char,
    listen: *const c_char,
    node: *mut *const GuestMesh,
) -> c_int {
    // SAFETY: see `meshwork_open`.
    call(|| unsafe {
        set(node, ptr::null())?;
        let _unlocked = unlock(text("folder", folder)?, key)?;
        Ok(meshwork_join(folder, ticket, name, listen, node))
    })
}

fn unlock(folder: &str, key: Option<&[u8; 32]>) -> Result<UnlockedFolder, Failure> {
    let key = key.ok_or_else(|| Failure::invalid("there is no key"))?;
    UnlockedFolder::open_or_create(folder, &(*key).into()).map_err(Failure::failed)
}

/// See the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn meshwork_stop(node: *const GuestMesh) {
    if !node.is_null() {
        call(|| {
            // SAFETY: the caller gives the node back, as the header requires.
            unsafe { Arc::from_raw(node) }.stop();
            Ok(OK)
        });
    }
}

/// See the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn meshwork_invite(
    node: *const GuestMesh,
    valid_seconds: c_uint,
    ticket: *mut *mut c_char,
) -> c_int {
    // SAFETY: see `meshwork_open`.
    call(|| unsafe {
        set(ticket, ptr::null_mut())?;
        let node = known(node)?;
        let valid = Duration::from_secs(valid_seconds.into());
        let made = node.wait(node.mesh().invite(valid));
        let made = made.map_err(Failure::failed)?.to_string();
        set(ticket, give(made.as_bytes()).cast())?;
        Ok(OK)
    })
}

/// See the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn meshwork_put(
    node: *const GuestMesh,
    key: *const c_char,
    value: *const c_void,
    size: usize,
) -> c_int {
    // SAFETY: see `meshwork_open`.
    call(|| unsafe {
        let (node, namespace, name) = at(node, key)?;
        let written = node.wait(namespace.register(name).put(bytes(value, size)?));
        written.map(|_| OK).map_err(Failure::failed)
    })
}

/// See the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn meshwork_update(
    node: *const GuestMesh,
    key: *const c_char,
    json: *const c_char,
) -> c_int {
    // SAFETY: see `meshwork_open`.
    call(|| unsafe {
        let (node, namespace, name) = at(node, key)?;
        let written = node.wait(namespace.register(name).update_json(&fields(json)?));
        written.map(|()| OK).map_err(Failure::failed)
    })
}

/// See the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn meshwork_merge(
    node: *const GuestMesh,
    key: *const c_char,
    json: *const c_char,
) -> c_int {
    // SAFETY: see `meshwork_open`.
    call(|| unsafe {
        let (node, namespace, name) = at(node, key)?;
        let written = node.wait(namespace.register(name).merge_json(&fields(json)?));
        written.map(|()| OK).map_err(Failure::failed)
    })
}

/// See the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn meshwork_get(
    node: *const GuestMesh,
    key: *const c_char,
    value: *mut *mut c_void,
    size: *mut usize,
) -> c_int {
    // SAFETY: see `meshwork_open`.
    call(|| unsafe {
        set(value, ptr::null_mut())?;
        let (node, namespace, name) = at(node, key)?;
        let found = node.wait(namespace.register(name).latest());
        give_value(found.map_err(Failure::failed)?, value, size)
    })
}

/// See the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn meshwork_delete(node: *const GuestMesh, key: *const c_char) -> c_int {
    // SAFETY: see `meshwork_open`.
    call(|| unsafe {
        let (node, namespace, name) = at(node, key)?;
        let written = node.wait(namespace.register(name).delete());
        written.map(|_| OK).map_err(Failure::failed)
    })
}

/// See the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn meshwork_counter_add(
    node: *const GuestMesh,
    key: *const c_char,
    amount: i64,
) -> c_int {
    // SAFETY: see `meshwork_open`.
    call(|| unsafe {
        let (node, namespace, name) = at(node, key)?;
        let written = node.wait(namespace.counter(name).add(amount));
        written.map(|_| OK).map_err(Failure::failed)
    })
}

/// See the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn meshwork_counter_get(
    node: *const GuestMesh,
    key: *const c_char,
    total: *mut i64,
) -> c_int {
    // SAFETY: see `meshwork_open`.
    call(|| unsafe {
        let (node, namespace, name) = at(node, key)?;
        let found = node.wait(namespace.counter(name).get());
        let found = i64::try_from(found.map_err(Failure::failed)?);
        set(total, found.map_err(Failure::failed)?)?;
        Ok(OK)
    })
}

/// See the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn meshwork_set_add(
    node: *const GuestMesh,
    key: *const c_char,
    element: *const c_void,
    size: usize,
) -> c_int {
    // SAFETY: see `meshwork_open`.
    call(|| unsafe {
        let (node, namespace, name) = at(node, key)?;
        let written = node.wait(namespace.set(name).add(bytes(element, size)?));
        written.map(|_| OK).map_err(Failure::failed)
    })
}

/// See the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn meshwork_set_remove(
    node: *const GuestMesh,
    key: *const c_char,
    element: *const c_void,
    size: usize,
) -> c_int {
    // SAFETY: see `meshwork_open`.
    call(|| unsafe {
        let (node, namespace, name) = at(node, key)?;
        let written = node.wait(namespace.set(name).remove(bytes(element, size)?));
        written.map(|_| OK).map_err(Failure::failed)
    })
}

/// See the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn meshwork_set_each(
    node: *const GuestMesh,
    key: *const c_char,
    each: Option<Each>,
    context: *mut c_void,
) -> c_int {
    // SAFETY: see `meshwork_open`.
    call(|| unsafe {
        let visit = visitor(each, context)?;
        let (node, namespace, name) = at(node, key)?;
        let elements = node.wait(namespace.set(name).elements());
        for element in elements.map_err(Failure::failed)? {
            visit(&element);
        }
        Ok(OK)
    })
}

/// See the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn meshwork_list_push(
    node: *const GuestMesh,
    key: *const c_char,
    element: *const c_void,
    size: usize,
) -> c_int {
    // SAFETY: see `meshwork_open`.
    call(|| unsafe {
        let (node, namespace, name) = at(node, key)?;
        let written = node.wait(namespace.sequence(name).push(bytes(element, size)?));
        written.map(|_| OK).map_err(Failure::failed)
    })
}

/// See the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn meshwork_list_take(
    node: *const GuestMesh,
    key: *const c_char,
    element: *mut *mut c_void,
    size: *mut usize,
) -> c_int {
    // SAFETY: see `meshwork_open`.
    call(|| unsafe {
        set(element, ptr::null_mut())?;
        let (node, namespace, name) = at(node, key)?;
        let taken = node.wait(namespace.sequence(name).take());
        let taken = taken.map_or_else(ChangeError::into_answer, |it| Ok(it.answer));
        give_value(taken.map_err(Failure::failed)?, element, size)
    })
}

/// See the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn meshwork_list_each(
    node: *const GuestMesh,
    key: *const c_char,
    each: Option<Each>,
    context: *mut c_void,
) -> c_int {
    // SAFETY: see `meshwork_open`.
    call(|| unsafe {
        let visit = visitor(each, context)?;
        let (node, namespace, name) = at(node, key)?;
        let elements = node.wait(namespace.sequence(name).elements());
        for (_, element) in elements.map_err(Failure::failed)? {
            visit(&element);
        }
        Ok(OK)
    })
}

/// See the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn meshwork_keys(
    node: *const GuestMesh,
    prefix: *const c_char,
    each: Option<Each>,
    context: *mut c_void,
) -> c_int {
    // SAFETY: see `meshwork_open`.
    call(|| unsafe {
        let (node, visit) = (known(node)?, visitor(each, context)?);
        let prefix = Prefix::parse(text("prefix", prefix)?).map_err(Failure::invalid)?;
        let namespace = node.mesh().namespace(&prefix.namespace);
        let begin = String::from_utf8_lossy(&prefix.name);
        let mut names = namespace.map_err(Failure::invalid)?.names(&begin);
        while let Some(key) = node.wait(names.next()).map_err(Failure::failed)? {
            visit(BlockingMesh::text_of(&key).as_bytes());
        }
        Ok(OK)
    })
}

/// See the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn meshwork_keep(node: *const GuestMesh, prefix: *const c_char) -> c_int {
    // SAFETY: see `meshwork_open`.
    call(|| unsafe {
        let prefix = Prefix::parse(text("prefix", prefix)?).map_err(Failure::invalid)?;
        known(node)?.keep(prefix).map_err(Failure::failed)?;
        Ok(OK)
    })
}

/// See the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn meshwork_synced(node: *const GuestMesh, timeout_ms: c_uint) -> c_int {
    // SAFETY: see `meshwork_open`.
    call(|| unsafe {
        let node = known(node)?;
        let synced = node.wait(node.mesh().synced(Duration::from_millis(timeout_ms.into())));
        synced.map(|()| OK).map_err(Failure::failed)
    })
}

/// See the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn meshwork_watch_open(
    node: *const GuestMesh,
    prefix: *const c_char,
    watch: *mut *mut MeshworkWatch,
) -> c_int {
    // SAFETY: see `meshwork_open`. The watch holds a reference to its node, so the node stays in
    // memory.
    call(|| unsafe {
        set(watch, ptr::null_mut())?;
        known(node)?;
        Arc::increment_strong_count(node);
        let node = Arc::from_raw(node);
        let prefix = Prefix::parse(text("prefix", prefix)?).map_err(Failure::invalid)?;
        let opened = node.wait(node.mesh().watch(prefix));
        let opened = opened.ok_or_else(|| Failure::failed("the node has stopped"))?;
        let opened = MeshworkWatch {
            watch: opened,
            node,
        };
        set(watch, Box::into_raw(Box::new(opened)))?;
        Ok(OK)
    })
}

/// See the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn meshwork_watch_next(
    watch: *mut MeshworkWatch,
    timeout_ms: c_uint,
    key: *mut *mut c_char,
) -> c_int {
    // SAFETY: see `meshwork_open`.
    call(|| unsafe {
        set(key, ptr::null_mut())?;
        let watch = watch.as_mut();
        let MeshworkWatch { watch, node } =
            watch.ok_or_else(|| Failure::invalid("there is no watch"))?;
        let timeout = Duration::from_millis(timeout_ms.into());
        let next = async { tokio::time::timeout(timeout, watch.next()).await };
        match node.try_wait(next).map_err(Failure::forked)? {
            Err(_elapsed) => Ok(NOTHING),
            Ok(None) => Err(Failure::failed("the node has stopped")),
            Ok(Some(WatchEvent::Changed(changed))) => {
                let changed = BlockingMesh::text_of(&changed);
                set(key, give(changed.as_bytes()).cast())?;
                Ok(OK)
            }
            // Some changes were missed, and their keys are unknown.
            Ok(Some(_)) => Ok(OK),
        }
    })
}

/// See the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn meshwork_watch_close(watch: *mut MeshworkWatch) {
    // SAFETY: the caller gives the watch back, as the header requires.
    call(|| unsafe {
        // In a forked child, dropping the watch could need a lock that a lost thread holds.
        if watch.as_ref().is_some_and(|it| it.node.check().is_ok()) {
            drop(Box::from_raw(watch));
        }
        Ok(OK)
    });
}
