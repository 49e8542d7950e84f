"""Templates of the completion scripts, one for each shell; `scripts.py` fills in the tables.

All scripts work alike: the words before the cursor say which command is being typed, and the script
offers what may follow it.  After the first word that is no command come arguments and flags; after
`--` come the words of another program.
"""

BASH = """# bash completion for {name}: source <({program} completion bash)

__{name}_words() {{
    case "$1" in
{words}
    esac
}}

__{name}_flags() {{
    case "$1" in
{flags}
    esac
}}

__{name}_values() {{
    case "$1" in
{values}
    esac
}}

__{name}() {{
    local line=${{COMP_LINE:0:COMP_POINT}} cur word path="" flag="" deepest="" offered
    local -a typed
    read -ra typed <<<"$line"
    cur=""
    if [[ $line != *[[:space:]] ]]; then
        cur=${{typed[-1]}}
        unset 'typed[-1]'
    fi
    COMPREPLY=()
    for word in "${{typed[@]:1}}"; do
        if [[ -n $flag ]]; then
            flag=""
            continue
        fi
        case "$word" in
        --) return ;;
        {valued}) flag=$word ;;
        -*) ;;
        *)
            if [[ -z $deepest && " $(__{name}_words "$path") " == *" $word "* ]]; then
                path=${{path:+$path }}$word
            else
                deepest=yes
            fi
            ;;
        esac
    done
    if [[ -n $flag ]]; then
        offered=$(__{name}_values "$flag")
    elif [[ $cur == --*=* ]]; then
        offered=$(__{name}_values "${{cur%%=*}}")
        # What stands before the equals sign stays, unless it is part of the word.
        if [[ $COMP_WORDBREAKS == *=* ]]; then
            cur=${{cur#*=}}
        else
            offered=$(printf "${{cur%%=*}}=%s " $offered)
        fi
    elif [[ $cur == -* ]]; then
        offered=$(__{name}_flags "$path")
    elif [[ -n $deepest ]]; then
        return
    else
        offered=$(__{name}_words "$path")
    fi
    COMPREPLY=($(compgen -W "$offered" -- "$cur"))
}}

complete -o default -F __{name} {name}
"""

ZSH = """#compdef {name}
# zsh completion for {name}: source <({program} completion zsh)

__{name}_words() {{
    case "$1" in
{words}
        (*) reply=() ;;
    esac
}}

__{name}_flags() {{
    case "$1" in
{flags}
        (*) reply=() ;;
    esac
}}

__{name}_values() {{
    case "$1" in
{values}
        (*) reply=() ;;
    esac
}}

_{name}() {{
    local word path_typed="" flag="" deepest="" current=$words[CURRENT]
    local -a reply
    for word in "${{(@)words[2,CURRENT-1]}}"; do
        if [[ -n $flag ]]; then
            flag=""
            continue
        fi
        case "$word" in
        (--) _files; return ;;
        ({valued}) flag=$word ;;
        (-*) ;;
        (*)
            __{name}_words "$path_typed"
            if [[ -z $deepest && -n ${{(M)reply:#$word:*}} ]]; then
                path_typed=${{path_typed:+$path_typed }}$word
            else
                deepest=yes
            fi
            ;;
        esac
    done
    if [[ -n $flag ]]; then
        __{name}_values "$flag"
        (($#reply)) && compadd -a reply || _files
    elif [[ $current == --*=* ]]; then
        __{name}_values "${{current%%=*}}"
        compset -P '*='
        (($#reply)) && compadd -a reply || _files
    elif [[ $current == -* ]]; then
        __{name}_flags "$path_typed"
        _describe -o flag reply
    elif [[ -n $deepest ]]; then
        _files
    else
        __{name}_words "$path_typed"
        (($#reply)) && _describe command reply || _files
    fi
}}

if [[ $funcstack[1] == _{name} ]]; then
    _{name} "$@"
else
    compdef _{name} {name}
fi
"""

FISH = """# fish completion for {name}: {program} completion fish | source

set -g __{name}_known {known}
set -g __{name}_valued {valued}

# Whether this command is being typed; with "only", whether nothing but its words is.
function __{name}_at
    set -l typed (commandline -opc)
    set -l path
    set -l flag
    set -l deepest
    for word in $typed[2..-1]
        if test -n "$flag"
            set flag
        else if test $word = --
            return 1
        else if contains -- $word $__{name}_valued
            set flag $word
        else if not string match -q -- '-*' $word
            set -l deeper (string join ' ' $path $word)
            if test -z "$deepest"; and contains -- $deeper $__{name}_known
                set path $path $word
            else
                set deepest yes
            end
        end
    end
    test "$path" = "$argv[1]"; and test -z "$deepest" -o "$argv[2]" != only
end

{lines}
"""

POWERSHELL = """# PowerShell completion for {name}:
# {program} completion powershell | Out-String | Invoke-Expression

Register-ArgumentCompleter -Native -CommandName '{name}' -ScriptBlock {{
    param($current, $commandAst, $cursor)
    $words = @{{
{words}
    }}
    $flags = @{{
{flags}
    }}
    $values = @{{
{values}
    }}
    $valued = @({valued})
    $typed = @($commandAst.CommandElements | Where-Object {{ $_.Extent.EndOffset -lt $cursor }} |
        ForEach-Object {{ $_.ToString() }})
    $offered = @()
    $before = ''
    $path = ''
    $flag = ''
    $deepest = $false
    foreach ($word in ($typed | Select-Object -Skip 1)) {{
        if ($flag) {{ $flag = ''; continue }}
        if ($word -eq '--') {{ return }}
        if ($valued -contains $word) {{ $flag = $word; continue }}
        if ($word.StartsWith('-')) {{ continue }}
        if (-not $deepest -and $words[$path] -contains $word) {{
            $path = "$path $word".Trim()
        }} else {{
            $deepest = $true
        }}
    }}
    if ($flag) {{
        $offered = $values[$flag]
    }} elseif ($current -match '^(--[^=]+)=') {{
        $before = $matches[0]
        $offered = $values[$matches[1]]
    }} elseif ($current.StartsWith('-')) {{
        $offered = $flags[$path]
    }} elseif (-not $deepest) {{
        $offered = $words[$path]
    }}
    $offered | Where-Object {{ $_ -and "$before$_" -like "$current*" }} | ForEach-Object {{
        [System.Management.Automation.CompletionResult]::new("$before$_", $_, 'ParameterValue', $_)
    }}
}}
"""
