"""Ways to break a miner's use of its batch system. The first five are faults of release 0.4.0."""

from noria.cluster import tickets
from noria.cluster.jobqueue import jobs
from noria.cluster.jobqueue.commands import BatchFailure
from noria.cluster.jobqueue.jobs import BatchJobRecord, BatchJobTracker
from noria.cluster.jobqueue.queue import BatchQueue
from noria.cluster.jobqueue.scaler import Scaler
from noria.cluster.miner.losses import LossTracker
from tests.simulation.agents.variants import a_result_is_ordered_again, results_go_to_the_oldest_lease


def a_failed_command_refuses_the_work() -> None:
    plan = Scaler._plan

    def refuse(scaler, waiting) -> None:
        if any(supply.jobs.refusal for supply in scaler._scalers):
            scaler._fleet.refuse_waiting("the miner's batch system cannot supply a fitting machine now")
        plan(scaler, waiting)

    Scaler._plan = refuse


def a_failed_submission_pauses_the_table() -> None:
    submit = BatchJobTracker.submit

    def pause(table):
        try:
            return submit(table)
        except BatchFailure:
            table._begin_pause(jobs.PAUSE_SECONDS, "submitting has failed")
            raise

    BatchJobTracker.submit = pause


def a_failed_submission_is_forgotten() -> None:
    submit = BatchJobTracker.submit

    def forget(table):
        try:
            return submit(table)
        except BatchFailure:
            table._jobs.remove(table.unconfirmed)
            raise

    BatchJobTracker.submit = forget


def every_loss_blames_the_work() -> None:
    LossTracker.hear = lambda *_: None
    LossTracker._cause_of = lambda *_: "unexplained"


def submitting_needs_the_accounting() -> None:
    submit = BatchQueue.submit

    def ask_first(queue, *arguments):
        queue._run("sacct", "sacct -X")
        return submit(queue, *arguments)

    BatchQueue.submit = ask_first


def only_listings_show_a_requeue() -> None:
    tickets.TicketUsed = lambda message, _: tickets.TicketRefused(message)


def jobs_that_wait_take_no_place() -> None:
    BatchJobTracker.count = property(lambda table: len(table.live) - len(table.pending))


def ended_jobs_use_no_hours() -> None:
    BatchJobRecord.used_seconds = property(lambda job: job.seconds if job.ended is None else 0)


def agents_never_leave() -> None:
    commands = jobs.script.commands
    jobs.script.commands = lambda *arguments: commands(*arguments).replace("--idle-exit ", "--idle-exit 99")


def losses_never_get_a_cause() -> None:
    LossTracker._decide = lambda *_: None


VARIANTS = {
    each.__name__: each
    for each in (
        a_failed_command_refuses_the_work,
        a_failed_submission_pauses_the_table,
        a_failed_submission_is_forgotten,
        every_loss_blames_the_work,
        submitting_needs_the_accounting,
        only_listings_show_a_requeue,
        jobs_that_wait_take_no_place,
        ended_jobs_use_no_hours,
        agents_never_leave,
        losses_never_get_a_cause,
        results_go_to_the_oldest_lease,
        a_result_is_ordered_again,
    )
}
