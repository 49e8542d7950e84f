"""Pages of the client port that are imported with their first request: no start needs them."""

from __future__ import annotations

from typing import TYPE_CHECKING

from trioetcd.actors.kernel import ThreadWorker
from trioetcd.server.api.pages.endpoints import ClientPages, Page, made_late

if TYPE_CHECKING:
    from trioetcd.server.node.components import Components


def add_late_pages(pages: ClientPages, parts: Components) -> None:
    """Add the pages for metrics and debugging."""

    def metrics() -> Page:
        from trioetcd.server.metrics.page import MetricsPage

        return MetricsPage(parts, pages)

    def revisions() -> Page:
        from trioetcd.server.api.pages.debug import RevisionsPage

        return RevisionsPage(parts.revision_times, parts.unix_seconds)

    def variables() -> Page:
        from trioetcd.server.api.pages.debug import VariablesPage

        return VariablesPage(parts.core.status)

    def profile() -> Page:
        from trioetcd.actors.kernel.sampler import Sampler
        from trioetcd.server.api.pages.debug import ProfilePage

        return ProfilePage(ThreadWorker(1), Sampler)

    pages.add("/metrics", made_late(metrics))
    pages.add("/debug/revisions", made_late(revisions))
    pages.add("/debug/vars", made_late(variables))
    if parts.settings.profiles:
        pages.add("/debug/profile", made_late(profile))
