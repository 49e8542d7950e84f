# shellcheck shell=bash
# Functions that give a real-time test a second run if it has only missed a deadline, which
# tests/retries.py decides. The script that sources this file sets $work to an empty folder.
#
#   first_run NAME PYTHON ARGUMENT...   runs pytest, and notes the late tests under a new NAME
#   second_runs                         runs the noted tests, when nothing else keeps the machine busy

ONLY_DEADLINES_MISSED=75 # pytest's exit status

first_run() {
    local name=$1 status=0
    local command=("$2" -m pytest -q -o "cache_dir=${work:?}/$name.cache" "${@:3}")
    "${command[@]}" --missed-deadlines="$work/$name.late" || status=$?
    [ $status = $ONLY_DEADLINES_MISSED ] || return $status
    printf '%s\0' "${command[@]}" >"$work/$name.command"
}

second_runs() {
    local file command outcome status=0
    touch "$work/retried"
    for file in "$work"/*.command; do
        [ -e "$file" ] || continue
        echo "== The tests that missed a deadline, once more"
        mapfile -d '' command <"$file"
        outcome=passed
        # A share depends on which cases are collected, and could now leave a failed one out.
        "${command[@]}" --last-failed -n 0 -m "" --share=0 || outcome=failed status=1
        sed "s/^/Retried after a missed deadline, in a run that $outcome: /" "${file%.command}.late" >>"$work/retried"
    done
    grep . "$work/retried" || echo "No test was retried."
    return $status
}
