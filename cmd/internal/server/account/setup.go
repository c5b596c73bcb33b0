package account

import (
	"regexp"
	"strings"

	"modmirror/mirror/web/layout"
)

// Setup is the response to GET /v1/setup: the settings that the go command needs for this mirror.
type Setup struct {
	// GOSUMDB is the key of the mirror's own checksum database, or empty if it has none.
	GOSUMDB string   `json:"gosumdb"`
	Private []string `json:"private"` // patterns of the private modules that the mirror serves
	// SignIn is true if an OIDC provider is configured. Otherwise users sign in by pasting a token.
	SignIn bool `json:"signIn"`
	// Check is a MODULE@VERSION that the caller can download to test its setup, or empty if none
	// was found.
	Check string `json:"check"`

	// Served is like Private, but narrowed so that its patterns match no module that the mirror
	// refuses to serve. It is sent only to authenticated callers.
	Served []string `json:"served,omitempty"`
}

// goEnv returns shell commands that configure the go command. They do not overwrite the user's
// GOPRIVATE and GONOSUMDB, which may protect modules that this mirror does not serve. The ifUnset
// argument is a shell template that runs COMMAND only if GONOSUMDB is empty.
func (s Setup) goEnv(a layout.Address, quote func(string) string, ifUnset string) string {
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
// Both scripts below therefore put the new entry first, and remove the host's older entries, which
// may span lines. They write the file in place, in case it is a symbolic link. The host and the
// secret need no quoting. The sh script avoids "!", which an interactive shell may expand.

const shScript = `(umask 077; f="${NETRC:-$HOME/.netrc}"; touch "$f" && chmod 600 "$f" &&
rest=$(awk '{old = $1 == "machine" && $2 == "HOST" && NF <= 6 ||
  old && $1 ~ /^(login|password|account)$/ && NF <= 4} old == 0' "$f") &&
printf '%s\n' 'machine HOST login token password SECRET' "$rest" > "$f")
`

const powerShellScript = `$f = "$HOME\_netrc"
if (!(Test-Path $f) -and (Test-Path "$HOME\.netrc")) { $f = "$HOME\.netrc" }
if ($env:NETRC) { $f = $env:NETRC }
$rest = ''; if (Test-Path $f) { $rest = [IO.File]::ReadAllText($f) }
$rest = $rest -replace '(?m)^[ \t]*machine\s+PATTERN(\s+(login|password|account)\s+\S+)+\s*', ''
[IO.File]::WriteAllText($f, 'machine HOST login token password SECRET' + [char]10 + $rest)
`

// sh returns commands for a POSIX shell that store a token and set up the go command. They are
// safe to run twice.
func (s Setup) sh(a layout.Address, secret string) string {
	quote := func(word string) string { return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'" }
	return fill(shScript, a, secret) + s.goEnv(a, quote, `test -n "$(go env GONOSUMDB)" || COMMAND`)
}

// powerShell is like sh, for Windows.
func (s Setup) powerShell(a layout.Address, secret string) string {
	quote := func(word string) string { return "'" + strings.ReplaceAll(word, "'", "''") + "'" }
	return fill(powerShellScript, a, secret) + s.goEnv(a, quote, `if (!(go env GONOSUMDB)) { COMMAND }`)
}

func fill(script string, a layout.Address, secret string) string {
	return strings.NewReplacer("HOST", a.Host, "PATTERN", regexp.QuoteMeta(a.Host), "SECRET", secret).Replace(script)
}
