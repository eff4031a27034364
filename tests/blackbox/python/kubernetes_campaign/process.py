"""Runs programs, and waits for conditions."""

import subprocess
import time


def attempt(*line, **options):
    words = [str(word) for word in line]
    return subprocess.run(words, capture_output=True, text=True, timeout=1200, **options)


def run(*line, **options):
    result = attempt(*line, **options)
    assert result.returncode == 0, f"{line} failed: {result.stdout}{result.stderr}"
    return result.stdout


def await_that(description, condition, timeout_s=480):
    """An OSError counts as false: the server may not listen yet."""
    deadline, cause = time.monotonic() + timeout_s, None
    while time.monotonic() < deadline:
        try:
            if condition():
                return
        except OSError as error:
            cause = error
        time.sleep(2)
    raise AssertionError(f"waited {timeout_s} s until {description}") from cause
