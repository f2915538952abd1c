//! Bulk work behind a thin line, with bounds for its time and its bytes.

use std::error::Error;
use std::pin::pin;
use std::time::Duration;

use futures::future::{Either, select, try_join_all};
use meshwork_node::{MemberRole, Mesh, Options};
use meshwork_sync::{Key, Level};
use rand::Rng;
use rand::seq::IndexedRandom;

use super::keeping::digest;
use crate::access_line::{AccessLine, time_for};
use crate::judge::CONVERGE_MAX;
use crate::queue::{ms, secs};
use crate::simulation::Simulation;
use crate::violation::Violation;
use crate::world::{Setup, World, random_stream};

/// The work of the machine behind the line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BulkWork {
    /// A laptop writes values, until three servers have them.
    Upload,
    /// During an upload, the laptop also holds a lock and writes small values.
    UploadInUse,
    /// A laptop returns with values that it wrote offline. Its outbox has room for this number of
    /// deltas, and as many hints of keys. The other values get hints of partitions.
    Return(usize),
    /// A laptop reads values.
    Get,
    /// A laptop mirrors a namespace.
    Mirror,
    /// A third server joins, and gets all ordinary keys.
    Backfill,
    /// A third voter joins, and gets all strong keys.
    NewVoter,
}

/// Work on values that do not compress, in a mesh with default settings and without faults.
#[derive(Debug, Clone, Copy)]
#[expect(missing_docs, reason = "the names explain the fields")]
pub struct BulkJob {
    pub work: BulkWork,
    pub line: AccessLine,
    pub values: usize,
    pub value_bytes: usize,
}

pub(super) type Worked<T = ()> = Result<T, Box<dyn Error>>;

impl BulkJob {
    /// The job of every thirteenth seed.
    pub(super) fn of_seed(seed: u64) -> Option<Self> {
        use {AccessLine as L, BulkWork as W};
        (seed % 13 == 12).then_some(())?;
        let rng = &mut random_stream(seed, 170);
        let works = [
            W::Upload,
            W::UploadInUse,
            W::Get,
            W::Mirror,
            W::Backfill,
            W::NewVoter,
        ];
        let work = *works.choose(rng)?;
        let lines = [(L::HOME, 40), (L::TRAIN, 20), (L::MOBILE, 8), (L::SAT, 2)];
        let (line, values) = *lines.choose(rng)?;
        let value_bytes = *[40_000, 70_000, 150_000].choose(rng)?;
        Some(Self {
            work,
            line,
            values,
            value_bytes,
        })
    }

    /// Runs the job, and describes its time and its bytes.
    ///
    /// # Errors
    /// If the job fails, exceeds a bound, or breaks another promise.
    pub fn run(self, seed: u64) -> Result<String, Violation> {
        let mut setup = Setup::lan(seed, self.thin() + 1);
        if let BulkWork::Return(deltas) = self.work {
            // An offline replica gets a sixteenth of the outbox.
            setup.config.replication.outbox_entries_max = deltas * 16;
        }
        Simulation::new(setup).run(|world| async move { self.judge(&world).await })?
    }

    /// The machine behind the line. The first three machines are servers.
    const fn thin(self) -> usize {
        if matches!(self.work, BulkWork::Backfill | BulkWork::NewVoter) {
            2
        } else {
            LAPTOP
        }
    }

    const fn uploads(self) -> bool {
        matches!(
            self.work,
            BulkWork::Upload | BulkWork::UploadInUse | BulkWork::Return(_)
        )
    }

    async fn judge(self, world: &World) -> Result<String, Violation> {
        let failed = |error| Violation::Client(format!("{self:?}: {error}"));
        self.prepare(world).await.map_err(failed)?;
        let on_line = || world.bytes_on_line(self.thin());
        let useful = (self.values * self.value_bytes) as u64;
        let rate = if self.uploads() {
            self.line.up
        } else {
            self.line.down
        };
        let time_max = time_for(useful, rate) * 3 / 2 + self.line.round_trip * 15 + ON_A_LAN;
        let (began, before) = (world.now(), on_line());
        let (work, patience) = (pin!(self.carry_out(world)), pin!(world.sleep(time_max * 3)));
        let end = match select(work, patience).await {
            Either::Left((ended, _)) => ended.map(|()| "done").map_err(failed)?,
            Either::Right(_) => "not done",
        };
        let time = world.now() - began;
        // Needless copies may still wait in the queues.
        world.sleep(time_max).await;
        let bytes = on_line() - before;
        let bytes_max = useful * 6 / 5 + (world.now() - began).as_secs() * IDLE_RATE;
        let cost = format!(
            "{self:?} is {end} after {time:.1?} (bound: {time_max:.1?}), with {bytes} bytes (bound: {bytes_max})"
        );
        match (time <= time_max, bytes <= bytes_max) {
            (false, _) => Err(Violation::TooSlow(cost)),
            (_, false) => Err(Violation::TooManyBytes(cost)),
            _ => Ok(cost),
        }
    }

    async fn prepare(self, world: &World) -> Worked {
        (0..LAPTOP).for_each(|server| world.set_role(server, MemberRole::Server));
        (0..self.thin()).for_each(|server| world.start(server));
        world.set_line(self.thin(), self.line);
        world.sleep(secs(10)).await;
        if self.thin() == LAPTOP {
            world.store_nothing(LAPTOP);
            world.start(LAPTOP);
            world.settled(CONVERGE_MAX).await?;
        }
        if self.work == BulkWork::NewVoter {
            let keys = mesh(world, 0)?.strong(NAMESPACE)?;
            keys.create().await?;
            for n in 0..self.values {
                keys.put(&n.to_string(), self.value(n)).await?;
            }
        } else if let BulkWork::Return(_) = self.work {
            world.split(&[&[0, 1, 2], &[LAPTOP]]);
            world.sleep(secs(60)).await;
            self.write(world, LAPTOP).await?;
            // After a restart, the copies on the laptop are also due for a handoff.
            world.stop(LAPTOP);
            world.heal();
        } else if !self.uploads() {
            self.write(world, 0).await?;
        }
        world.sleep(secs(10)).await;
        Ok(())
    }

    async fn carry_out(self, world: &World) -> Worked {
        world.start(self.thin());
        let thin = mesh(world, self.thin())?;
        match self.work {
            BulkWork::Upload => self.upload(world).await?,
            BulkWork::UploadInUse => {
                let (upload, usage) = (pin!(self.upload(world)), pin!(self.use_laptop(world)));
                select(upload, usage).await.factor_first().0?;
            }
            BulkWork::Return(_) => self.delivered(world).await?,
            BulkWork::Get => {
                let keys = thin.namespace(NAMESPACE)?.with(Options {
                    timeout: secs(60),
                    level: Level::Any,
                });
                let get = async |n: usize| keys.register(&n.to_string()).latest().await;
                let found = try_join_all((0..self.values).map(get)).await?;
                let written = (0..self.values).map(|n| Some(self.value(n)));
                written.eq(found).then_some(()).ok_or("a value differs")?;
            }
            BulkWork::Mirror => {
                thin.keep(NAMESPACE).await?;
                self.stored(world, LAPTOP).await?;
            }
            BulkWork::Backfill => self.stored(world, self.thin()).await?,
            BulkWork::NewVoter => {
                let revision = async |mesh: &Mesh| Some(mesh.status().await?.strong.revision);
                let wanted = revision(&mesh(world, 0)?).await;
                while !world.inner.borrow().votes(self.thin()) || revision(&thin).await < wanted {
                    world.sleep(POLL).await;
                }
            }
        }
        Ok(())
    }

    async fn upload(self, world: &World) -> Worked {
        self.write(world, LAPTOP).await?;
        self.delivered(world).await
    }

    async fn delivered(self, world: &World) -> Worked {
        try_join_all((0..LAPTOP).map(|server| self.stored(world, server))).await?;
        while mesh(world, LAPTOP)?.is_synced().await.is_err() {
            world.sleep(POLL).await;
        }
        Ok(())
    }

    /// Holds a lock and writes small values, until the lock is lost or a put is slow.
    async fn use_laptop(self, world: &World) -> Worked {
        let laptop = mesh(world, LAPTOP)?;
        let guard = laptop.lock_named("jobs/nightly")?.acquire().await?;
        let keys = laptop
            .namespace("small")?
            .with(Options::level(Level::Quorum));
        let time_max = self.line.round_trip * 2 + time_for(10_000, self.line.up) + ms(100);
        while !guard.is_lost() {
            let began = world.now();
            keys.register(&began.as_millis().to_string())
                .put("tea")
                .await?;
            let time = world.now() - began;
            if time > time_max {
                return Err(format!("a put takes {time:.1?} (bound: {time_max:.1?})").into());
            }
            world.sleep(secs(2)).await;
        }
        Err("the lock is lost".into())
    }

    async fn write(self, world: &World, machine: usize) -> Worked {
        let keys = mesh(world, machine)?
            .namespace(NAMESPACE)?
            .with(Options::level(Level::Local));
        for n in 0..self.values {
            keys.register(&n.to_string()).put(self.value(n)).await?;
        }
        Ok(())
    }

    /// Waits until all values are on the disk of a machine.
    async fn stored(self, world: &World, machine: usize) -> Worked {
        for n in 0..self.values {
            let key = Key::new(NAMESPACE, n.to_string().as_bytes())?;
            while digest(&*world.inner.borrow().store(machine), &key)?.is_none() {
                world.sleep(POLL).await;
            }
        }
        Ok(())
    }

    fn value(self, n: usize) -> Vec<u8> {
        let mut value = vec![0; self.value_bytes];
        random_stream(n as u64, 171).fill_bytes(&mut value);
        value
    }

    /// Puts a machine of a run with faults behind the line, where it writes some of the values.
    pub(super) fn begin_beside(mut self, world: &World, machine: usize) {
        self.values = self.values.min(300_000 / self.value_bytes);
        world.set_line(machine, self.line);
        let writer = world.clone();
        // Faults may refuse a write. The checks of the run cover the acknowledged ones.
        world.spawn(async move { drop(self.write(&writer, machine).await) });
    }
}

fn mesh(world: &World, machine: usize) -> Worked<Mesh> {
    Ok(world.mesh(machine).ok_or("a node has stopped")?)
}

const LAPTOP: usize = 3;
const NAMESPACE: &str = "bulk";
const POLL: Duration = ms(100);
/// The time that a job may take without a line.
const ON_A_LAN: Duration = secs(2);
/// The bytes per second for heartbeats and anti-entropy.
const IDLE_RATE: u64 = 500;
