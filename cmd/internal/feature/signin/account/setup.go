package account

import (
	"regexp"
	"strings"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/web/layout"
)

// goEnv returns shell commands that configure the go command. They do not overwrite the user's
// GOPRIVATE and GONOSUMDB, which may protect modules that this mirror does not serve. The ifUnset
// argument is a shell template that runs COMMAND only if GONOSUMDB is empty.
func goEnv(s api.Setup, a layout.Address, quote func(string) string, ifUnset string) string {
	line := "go env -w " + quote("GOPROXY="+a.String())
	switch {
	case s.GOSUMDB != "":
		return line + " " + quote("GOSUMDB="+s.GOSUMDB)
	case len(s.Private) > 0:
		// Private modules are not in any public checksum database, so they must be exempted from
		// the lookup.
		set := "go env -w " + quote("GONOSUMDB="+strings.Join(s.Private, ","))
		return line + "\n" + strings.Replace(ifUnset, "COMMAND", set, 1)
	}
	return line
}

// The go command uses the first netrc entry for a host, and ignores everything after "default".
// Both scripts below therefore put the new entry first, and remove the host's entries with an older
// token, which may span lines. Any other password stays, because the user may have no other copy.
// They write the file in place, in case it is a symbolic link. The host and the secret need no
// quoting. The sh script avoids "!", which an interactive shell may expand.

const shScript = `(umask 077; f="${NETRC:-$HOME/.netrc}"; touch "$f" && chmod 600 "$f" &&
rest=$(awk 'function keep() {if (index(e, "mmt_") == 0) printf "%s", e; e = ""}
  e && $1 ~ /^(login|password|account)$/ && NF <= 4 {e = e $0 ORS; next} {keep()}
  $1 == "machine" && $2 == "HOST" && NF <= 6 {e = $0 ORS; next} {print} END {keep()}' "$f") &&
printf '%s\n' 'machine HOST login token password SECRET' "$rest" > "$f")
`

const powerShellScript = `$f = "$HOME\_netrc"
if (!(Test-Path $f) -and (Test-Path "$HOME\.netrc")) { $f = "$HOME\.netrc" }
if ($env:NETRC) { $f = $env:NETRC }
$rest = ''; if (Test-Path $f) { $rest = [IO.File]::ReadAllText($f) }
$rest = $rest -replace '(?m)^[ \t]*machine\s+PATTERN(\s+(login|account)\s+\S+)*\s+password\s+"?mmt_\S+(\s+(login|account)\s+\S+)*\s*', ''
[IO.File]::WriteAllText($f, 'machine HOST login token password SECRET' + [char]10 + $rest)
`

// shSetup returns commands for a POSIX shell that store a token and set up the go command. They are
// safe to run twice.
func shSetup(s api.Setup, a layout.Address, secret string) string {
	quote := func(word string) string { return printable.Shell(word) }
	return fill(shScript, a, secret) + goEnv(s, a, quote, `test -n "$(go env GONOSUMDB)" || COMMAND`)
}

// powerShellSetup is like shSetup, for Windows.
func powerShellSetup(s api.Setup, a layout.Address, secret string) string {
	quote := func(word string) string { return "'" + strings.ReplaceAll(word, "'", "''") + "'" }
	return fill(powerShellScript, a, secret) + goEnv(s, a, quote, `if (!(go env GONOSUMDB)) { COMMAND }`)
}

func fill(script string, a layout.Address, secret string) string {
	return strings.NewReplacer("HOST", a.Host, "PATTERN", regexp.QuoteMeta(a.Host), "SECRET", secret).Replace(script)
}
