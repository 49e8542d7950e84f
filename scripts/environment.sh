# shellcheck shell=bash
# Functions that create .venv and install into it, with what bash 3.2 and BSD tools have (macOS).
#
#   provide_venv         makes sure that .venv has a suitable Python and pip
#   begin_installation   does the same, and records that an installation has begun
#   end_installation     records that the installation is complete
#   needs_repair         whether an installation was interrupted, or .venv does not work
#   find_python CHECK    prints the first of the machine's Pythons that the function CHECK accepts
#
# pip and uv can take a half-installed package for a whole one. So begin_installation sets
# $reinstall if the previous installation was interrupted.

PYTHONS=(3.14 3.15) # as in pyproject.toml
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
    "$1" -c "import sys; sys.exit(sys.version_info < (${PYTHONS[0]/./, }))" 2>/dev/null
}

is_release() {
    "$1" -c "import sys; sys.exit(sys.version_info[:2] != (${2/./, }))" 2>/dev/null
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

# The first one may be a shim of pyenv that does not work in this folder.
find_uv() {
    local uv
    for uv in "$(command -v uv)" "${HOME:-}/.local/bin/uv"; do
        "$uv" --version >/dev/null 2>&1 && echo "$uv" && return
    done
    return 1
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

# Prints the path of the Python that the command $2 starts, if the function $1 accepts that path.
#
# In this folder, a shim of pyenv follows .python-version. If pyenv lacks that version, the shim
# fails or starts the system's Python. So it is also asked for each release that we support.
resolve_python() {
    local version python
    for version in "${PYENV_VERSION:-}" "${PYTHONS[@]}"; do
        python=$(PYENV_VERSION=$version "$2" -c 'import sys; print(sys.executable)' 2>/dev/null) &&
            "$1" "$python" && echo "$python" && return
    done
    return 1
}

find_python() {
    local command
    for command in python3 /usr/bin/python3 "${PYTHONS[@]/#/python}" python \
        "${PYENV_ROOT:-${HOME:-}/.pyenv}"/versions/3.{1[4-9],[2-9][0-9]}*/bin/python; do
        resolve_python "$1" "$command" && return
    done
    return 1
}

# Prints the Python for a new environment. The variable PYTHON overrides the search.
choose_python() {
    if [ -n "${PYTHON:-}" ]; then
        resolve_python can_create_venv "$PYTHON"
    else
        find_python can_create_venv
    fi
}

create_venv() {
    local python uv chosen=
    if [ -n "${PYTHON:-}" ] && ! chosen=$(resolve_python is_new_enough "$PYTHON"); then
        echo "PYTHON=$PYTHON is not Python ${PYTHONS[0]} or newer. Without this variable, the script looks for one." >&2
        exit 1
    elif python=$(choose_python); then
        echo "== Creating .venv with $python"
        "$python" -m venv --clear .venv
    elif uv=$(find_uv); then
        echo "== Creating .venv with $uv"
        rm -rf .venv
        "$uv" venv -q --seed --python "${chosen:->=${PYTHONS[0]}}" .venv
    else
        explain_missing_python "$chosen"
        exit 1
    fi
}

# $1 is the Python that the user has chosen, if any.
explain_missing_python() {
    echo "trioetcd needs Python ${PYTHONS[0]} or newer with venv, or else uv, which downloads one. Run this command, and try again:" >&2
    echo "    $(helpful_command "${1:-}")" >&2
}

# apt helps only if the distribution's Python is new enough, and merely lacks venv.
helpful_command() {
    local python install
    python=${1:-$(find_python is_new_enough)} || true
    install="apt-get update && apt-get install -y ${python##*/}-venv"
    if ! command -v apt-get >/dev/null || [[ $python != /usr/bin/python3* ]]; then
        echo "curl -LsSf https://astral.sh/uv/install.sh | sh"
    elif [ $EUID = 0 ]; then
        echo "$install"
    elif command -v sudo >/dev/null; then
        echo "sudo sh -c '$install'"
    else
        echo "su - -c '$install'"
    fi
}
