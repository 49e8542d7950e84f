#!/usr/bin/env bash
# Unpacks packages of Debian 13 in a folder, without their dependencies and without root.
# They come from the mirror that the machine uses.
#
#   ./scripts/debian.sh FOLDER ARCHITECTURE PACKAGE...
set -euo pipefail

RELEASE=trixie

# shellcheck disable=SC2016 # apt-get puts in the URI
mirror=$(apt-get indextargets --no-release-info --format '$(REPO_URI)' 'Created-By: Packages' \
    'Component: main' 2>/dev/null | grep '/debian/$' | sed -n 1p) || {
    echo "this machine has no Debian mirror to take $3 from" >&2
    exit 1
}
mkdir -p "$1"
folder=$(realpath "$1")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
mkdir -p lists/partial
echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror $RELEASE main" >sources
apt=(apt-get -qq -o Dir::Etc::SourceList="$work/sources" -o Dir::Etc::SourceParts=/dev/null
    -o Dir::State::Lists="$work/lists" -o Dir::State::status=/dev/null -o Dir::Cache="$work"
    -o APT::Architecture="$2" -o APT::Architectures="$2" -o Acquire::Languages=none
    -o APT::Sandbox::User="$(id -un)")
"${apt[@]}" update
"${apt[@]}" download "${@:3}"
for package in *.deb; do dpkg-deb -x "$package" "$folder"; done
