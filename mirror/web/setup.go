package web

import (
	"net/http"
	"strings"

	"modmirror/mirror/web/layout"
)

// setup holds the commands that make the go command use the mirror.
type setup struct {
	Login string   // the login command; empty if no module requires a login
	Lines []string // the "go env" commands
	Undo  string   // the command that reverts the settings
	Note  string   // extra advice, set if the mirror has its own checksum database
}

// setup returns the setup commands, using the address at which the client reached the mirror.
// GOPROXY deliberately omits "direct", so that refused modules are not fetched from elsewhere. A
// leftover GOPRIVATE setting would bypass the mirror, so the commands remove or override it.
func (p *Page) setup(r *http.Request) setup {
	address := layout.AddressOf(r)
	s := setup{Lines: []string{"go env -w GOPROXY=" + address.String()}, Undo: "go env -u GOPROXY"}

	if key := p.config.GOSUMDB(r.Context()); key != "" {
		s.Lines = append(s.Lines, "go env -w GOSUMDB="+shellQuote(key), "go env -u GOPRIVATE GONOPROXY GONOSUMDB")
		s.Undo += " GOSUMDB"
		s.Note = "Also remove old values of these variables from shell profiles and CI settings: " +
			"there they override go env, and can silently bypass the mirror and its verification. " +
			"Keep the patterns of private modules that this mirror does not serve, or their names leak."
	} else if served := p.config.Entries.Served(); len(served) > 0 {
		// Private modules are not in the public checksum database, so exempt them from that check.
		s.Lines[0] += " GONOSUMDB=" + shellQuote(strings.Join(served, ",")) + " GONOPROXY=none"
		s.Undo += " GONOSUMDB GONOPROXY"
	}

	if p.config.needsLogin() {
		s.Login = "modmirror login " + address.String()
	}
	return s
}

// shellQuote quotes s as one word for a shell.
func shellQuote(s string) string {
	const safe = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789./,-_~+"
	needsQuotes := func(r rune) bool { return !strings.ContainsRune(safe, r) }
	if !strings.ContainsFunc(s, needsQuotes) {
		return s
	}
	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}

// setupText returns the plain-text front page for clients such as curl.
func (p *Page) setupText(r *http.Request) string {
	var b strings.Builder
	b.WriteString("modmirror: a Go module mirror that verifies. To use it:\n\n")

	s := p.setup(r)
	for _, line := range s.Lines {
		b.WriteString("\t" + line + "\n")
	}

	if s.Login != "" {
		b.WriteString("\nTo sign in for private modules, and set up all of this:\n\n\t" + s.Login + "\n")
	}
	if s.Note != "" {
		b.WriteString("\n" + s.Note + "\n")
	}

	b.WriteString("\nTo undo: " + s.Undo + "\n")
	return b.String()
}
