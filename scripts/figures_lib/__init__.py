"""The implementation of `scripts/figures`."""
