//! The routes of queues and sagas.

#[cfg(test)]
use meshwork_node::sagas::SagaStatus;
use meshwork_sync::Right::{Read, Write};

use super::super::needs::RouteRight::{Everywhere, Queue, Saga};
use super::super::{queues, saga_work, sagas, two_phase};
#[cfg(test)]
use super::About;
use super::routes;
#[cfg(test)]
use crate::answers::Done;
#[cfg(test)]
use crate::answers::queues::{JobAdded, JobEnd, JobsAdded, QueueAnswer, QueueNames};
#[cfg(test)]
use crate::answers::sagas::{DecisionAnswer, SagaBegun, SagaList};

routes! {
    /// List the queues that have jobs
    GET "/v1/queues" => queues::list, Strong, Everywhere(Read), About::default()
        .answer::<QueueNames>("The first hundred queues by name. A queue without unfinished jobs \
            is not listed.")
        .fails(&[404, 409, 504, 507]);

    /// Show the waiting, running and failed jobs of a queue
    GET "/v1/queues/{queue}" => queues::show, Strong, Queue(Read), About::default()
        .answer::<QueueAnswer>("The state of the queue, with up to 1,000 running and 1,000 failed \
            jobs.")
        .fails(&[404, 409, 504, 507]);

    /// Limit the number of waiting jobs
    ///
    /// Further jobs are refused with 429 `queue_full`; jobs that are in the queue stay. All nodes
    /// know the limit within seconds.
    PUT "/v1/queues/{queue}" => queues::set, Strong, Queue(Write), About::default()
        .body::<queues::QueueBound>()
        .answer::<Done>("The limit is set.").fails(&[404, 504, 507]);

    /// Add a job to a queue
    POST "/v1/queues/{queue}" => queues::push, Strong, Queue(Write), About::default()
        .query::<queues::PushQuery>()
        .bytes("The job, at most 64 KiB.").optional()
        .answer::<JobAdded>("The job is durable on a majority of the voters.")
        .fails(&[404, 504, 507]);

    /// Add a job for each line of the body
    ///
    /// Empty lines are skipped. After a failure, some of the first jobs may have been added.
    POST "/v1/queues/{queue}/lines" => queues::push_lines, Strong, Queue(Write), About::default()
        .query::<queues::PushQuery>()
        .bytes("Up to 1,000,000 lines of at most 64 KiB.").optional()
        .answer::<JobsAdded>("The jobs are durable on a majority of the voters, and their texts \
            on a quorum of replicas.")
        .fails(&[404, 504, 507]);

    /// Stream jobs to a worker, one at a time, as server-sent events
    ///
    /// A job belongs to this client until the client reports it as `done` or `failed`. If the
    /// stream ends before, another worker gets the job. Workers, locks and leases share a limit of
    /// 256 streams.
    POST "/v1/queues/{queue}/work" => queues::work, Strong, Queue(Write), About::default()
        .query::<queues::WorkQuery>()
        .events("`job` has `job`, `attempt`, `token` and `payload`; the next one follows when the \
            previous job has ended. `lost`: the job does not belong to this client any more, or \
            soon will not because the node stops. `failed` has a reason. The stream ends after \
            `lost` and `failed`.")
        .fails(&[404, 409, 504, 507]);

    /// Delete a failed job
    DELETE "/v1/queues/{queue}/jobs/{job}" => queues::forget, Strong, Queue(Write), About::default()
        .answer::<Done>("The job is deleted.").fails(&[404, 504, 507]);

    /// Report the result of a job, or retry a failed one
    POST "/v1/queues/{queue}/jobs/{job}/{word}" => queues::settle, Strong, Queue(Write),
        About::default()
        .word(&["done", "failed", "retry"], "`done` or `failed` reports the result of a job, at \
            the node that handed it out. `retry` repeats a failed job.")
        .body::<queues::JobVerdict>().optional()
        .answer::<JobEnd>("The result is recorded. For `failed`, the answer has the time until \
            the next attempt, or says that the job was given up.")
        .fails(&[404, 504, 507]);

    /// List the sagas in progress and the latest finished ones
    GET "/v1/sagas" => sagas::list_all, Strong, Everywhere(Read), About::default()
        .answer::<SagaList>("Up to 1,000 sagas in progress and 1,000 finished ones.")
        .fails(&[404, 409, 504, 507]);

    /// List the sagas of one name
    GET "/v1/sagas/{saga}" => sagas::list, Strong, Saga(Read), About::default()
        .answer::<SagaList>("Up to 1,000 sagas in progress and 1,000 finished ones.")
        .fails(&[404, 409, 504, 507]);

    /// Begin a saga
    ///
    /// Nodes make the requests of HTTP steps: this node, or a voter if this node fails. Commands
    /// wait for a runner (`/v1/sagas/{saga}/work`).
    POST "/v1/sagas/{saga}" => sagas::begin, Strong, Saga(Write), About::default()
        .body::<sagas::SagaBegin>().optional()
        .answer::<SagaBegun>("The saga is durable.").fails(&[404, 504, 507]);

    /// Stream commands of sagas to a runner, as server-sent events
    ///
    /// When the stream ends, other runners get the commands of this client. Workers, locks and
    /// leases share a limit of 256 streams.
    POST "/v1/sagas/{saga}/work" => saga_work::work, Strong, Saga(Write), About::default()
        .body::<saga_work::SagaWork>().optional()
        .events("`step` has `saga`, `step`, `undo`, `attempt`, `token`, `key`, `timeout_ms`, \
            `run` (the command) and `input` (its standard input). A client can have several steps \
            at a time. `lost`: the steps do not belong to this client any more, or soon will not \
            because the node stops. `failed` has a reason. The stream ends after `lost` and \
            `failed`.")
        .fails(&[404, 409, 504, 507]);

    /// Show the state of one saga
    GET "/v1/sagas/{saga}/runs/{run}" => sagas::show, Strong, Saga(Read), About::default()
        .query::<sagas::ShowQuery>()
        .answer::<SagaStatus>("The state. Each step comes after the steps that it follows.")
        .fails(&[404, 409, 504, 507]);

    /// Read the decision of a transaction
    ///
    /// For a participant that has prepared and received no further message. Any node can answer. A
    /// transaction that no node remembers was aborted, unless all its participants have already
    /// committed it.
    GET "/v1/sagas/{saga}/runs/{run}/decision" => two_phase::decision, Strong, Saga(Read),
        About::default()
        .answer::<DecisionAnswer>("The decision. While it is `open`, a participant that has \
            prepared keeps its promise to commit.")
        .fails(&[404, 409, 504, 507]);

    /// Report the result of a command
    POST "/v1/sagas/{saga}/runs/{run}/ended" => saga_work::settle, Strong, Saga(Write),
        About::default()
        .body::<saga_work::StepVerdict>().optional()
        .answer::<Done>("The result is recorded.").fails(&[404, 504, 507]);

    /// Resume or undo a saga
    POST "/v1/sagas/{saga}/runs/{run}/{word}" => sagas::say, Strong, Saga(Write), About::default()
        .word(&["resume", "undo"], "`resume` answers the question of a step with yes, and retries \
            failed steps at once. `undo` undoes all finished steps, also those after a pivot.")
        .body::<sagas::SagaSaid>().optional()
        .answer::<Done>("The saga continues.").fails(&[404, 504, 507]);
}
