"""The words for the errors and findings of `trioetcd/server/offline`, with their remedies."""
