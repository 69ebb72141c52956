"""Connects a reporter to its node: files, fetcher, sandboxes and enclave."""

from __future__ import annotations

import asyncio
import time
from typing import TYPE_CHECKING

from noria.bindings.sending import TransactionSender
from noria.node.services.oracle_settings import fetch_settings
from noria.oracle.computations.reporting import Computations
from noria.oracle.fetching.fetcher import FILES_WANTED, Fetcher
from noria.oracle.fetching.page import Priority
from noria.oracle.observer import Reading
from noria.oracle.observer_sandbox import FunctionSandbox
from noria.oracle.page_reader import PageReader
from noria.oracle.panel.guard import SigningGuard
from noria.oracle.panel.records import RecordStore
from noria.oracle.panel.reporter import Reporter
from noria.oracle.request_names import RequestName
from noria.oracle.sources.document import SourceDocument
from noria.primitives.keys import PrivateKey
from noria.primitives.system.limits import allow_open_files
from noria.work.units.ids import ProgramId

if TYPE_CHECKING:
    from noria.node.full import FullNode


async def start_reporter(node: FullNode, account: PrivateKey, sender: TransactionSender) -> Reporter:
    """Start a node's reporter in the background. Closing the node's `signers` stops it.

    Raises
    ------
    InvalidConfiguration, ReporterStorageError
        If a setting or one of the reporter's files is unusable.
    """
    config = node.config
    folder = node.folder.oracle
    root = node.access.genesis_root
    stack = node.signers
    guard = await asyncio.to_thread(SigningGuard, folder / "signed.sqlite", root, time.time())
    stack.callback(guard.close)
    quota_bytes = config.oracle_storage_mb << 20
    records = await asyncio.to_thread(RecordStore, folder / "records.sqlite", quota_bytes, time.time)
    stack.callback(records.close)
    fetcher = Fetcher(
        fetch_settings(config.oracle_hosts, config.oracle_roots, config.oracle_deny, config.oracle_proxy),
        own_addresses=lambda: (*config.external, *node.discovery.bootstrap_addresses()),
        enclave=None if node.enclave is None else node.enclave.supervisor,
        open_files=allow_open_files(FILES_WANTED),
    )
    await stack.enter_async_context(fetcher)
    pages = PageReader(fetcher, node.programs)
    stack.push_async_callback(pages.close)
    computations = Computations(
        FunctionSandbox(programs=node.programs, models=config.models, is_timed=True),
        node.spec.programs,
        [ProgramId(program) for program in node.spec.reporter_programs],
    )
    stack.push_async_callback(computations.close)

    async def read(
        source: SourceDocument,
        args: bytes,
        at: int,
        priority: Priority,
        rank: int,
        request: RequestName | None,
    ) -> Reading:
        if source.computation is not None:
            return await computations.observe(source, args, at)
        return await pages.observe(source, args, at, priority, rank, request)

    reporter = Reporter(
        node.access,
        node.transport,
        account,
        sender,
        observe=read,
        guard=guard,
        records=records,
        clock=time.time,
        is_behind=lambda: node.sync.is_far_behind,
        lacking=computations.lacking,
    )
    node.spawn_signer("reporter", reporter.run())
    return reporter
