# shellcheck shell=bash
# Functions that create .venv and install into it, with what bash 3.2 and BSD tools have (macOS).
#
#   provide_venv         makes sure that .venv has a suitable Python and pip
#   begin_installation   does the same, and records that an installation has begun
#   end_installation     records that the installation is complete
#   needs_repair         whether an installation was interrupted, or .venv does not work
#
# pip and uv can take a half-installed package for a whole one. So begin_installation sets
# $reinstall if the previous installation was interrupted.

UNFINISHED=.venv/.unfinished

provide_venv() {
    if is_half_created || ! is_usable .venv/bin/python || ! provide_pip || has_moved; then
        create_venv
    fi
}

needs_repair() {
    was_interrupted || ! is_usable .venv/bin/python || has_moved
}

was_interrupted() {
    [ -e $UNFINISHED ]
}

# shellcheck disable=SC2034 # the caller uses $reinstall
begin_installation() {
    reinstall=
    ! was_interrupted || reinstall=yes
    provide_venv
    touch $UNFINISHED
}

end_installation() {
    rm -f $UNFINISHED
}

# venv writes the first of these files at its start, and the second at its end.
is_half_created() {
    [ -e .venv/pyvenv.cfg ] && [ ! -e .venv/bin/activate ]
}

is_new_enough() {
    "$1" -c 'import sys; sys.exit(sys.version_info < (3, 11))' 2>/dev/null
}

# `venv` keeps the program of an existing environment, and gives it the library of another Python.
# The compiled modules of that library then fail to load, as they do after an update of Python.
is_usable() {
    is_new_enough "$1" && "$1" -c 'import hashlib, socket, ssl, zlib' 2>/dev/null
}

# The commands of an environment name its Python by an absolute path.
has_moved() {
    [ -e .venv/bin/pip ] && ! .venv/bin/pip --version >/dev/null 2>&1
}

# Debian has ensurepip in a separate package, without which venv fails halfway.
can_create_venv() {
    is_usable "$1" && "$1" -c 'import ensurepip, venv' 2>/dev/null
}

find_uv() {
    PATH=$PATH:${HOME:-}/.local/bin command -v uv
}

# An environment has no pip if uv has created it.
provide_pip() {
    local uv
    .venv/bin/python -m pip show pip >/dev/null 2>&1 && return
    if uv=$(find_uv); then
        "$uv" pip install -q --python .venv --force-reinstall pip || exit
    else
        { .venv/bin/python -m ensurepip --default-pip && .venv/bin/python -m pip show pip; } >/dev/null 2>&1
    fi
}

find_python() {
    local python candidates
    candidates=(python3 /usr/bin/python3 python3.{15..11} python
        "${PYENV_ROOT:-${HOME:-}/.pyenv}"/versions/3.*/bin/python)
    [ -z "${PYTHON:-}" ] || candidates=("$PYTHON")
    for python in "${candidates[@]}"; do
        can_create_venv "$python" && echo "$python" && return
    done
    return 1
}

create_venv() {
    local python uv
    if [ -n "${PYTHON:-}" ] && ! is_new_enough "$PYTHON"; then
        echo "PYTHON=$PYTHON is not Python 3.11 or newer. Without this variable, the script looks for one." >&2
        exit 1
    elif python=$(find_python); then
        echo "== Creating .venv with $python"
        "$python" -m venv --clear .venv
    elif uv=$(find_uv); then
        echo "== Creating .venv with $uv"
        rm -rf .venv
        "$uv" venv -q --seed --python "${PYTHON:->=3.11}" .venv
    else
        echo "trioetcd needs Python 3.11 or newer with venv, or else uv. Run this command, and try again:" >&2
        echo "    $(helpful_command)" >&2
        exit 1
    fi
}

helpful_command() {
    local python package install
    python=$(command -v "${PYTHON:-/usr/bin/python3}") || python=/usr/bin/python3
    package=${python##*/}-venv
    install="apt-get update && apt-get install -y $package"
    if ! command -v apt-get >/dev/null || [[ $python != /usr/bin/python3* ]] ||
        { [ -e "$python" ] && ! is_new_enough "$python"; }; then
        echo "curl -LsSf https://astral.sh/uv/install.sh | sh"
    elif [ $EUID = 0 ]; then
        echo "$install"
    elif command -v sudo >/dev/null; then
        echo "sudo sh -c '$install'"
    else
        echo "su - -c '$install'"
    fi
}
