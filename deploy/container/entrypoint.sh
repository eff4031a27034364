#!/usr/bin/env -S -u LC_ALL /bin/bash -p
# shellcheck shell=bash
# The image's entry point. It becomes `corelane`, or the shell that Testcontainers asks for.
# deploy/Dockerfile has a copy without the comments.
#
# Dash would drop variables with a dot or a hyphen in their name. Bash would warn of a locale in
# LC_ALL that the image lacks, and without -p, it would take options and code from the environment.
if [[ ${1-} == sh ]]; then exec "$@"; fi
exec corelane "$@"
