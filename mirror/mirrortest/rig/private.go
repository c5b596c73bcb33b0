package rig

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
)

// Doors is an Access in which "acme" may read everything at example.com, and "other" is a login
// without any right.
type Doors struct{}

func (Doors) May(r *http.Request, modulePath string) error {
	_, password, _ := r.BasicAuth()
	switch {
	case password != "acme" && password != "other":
		return fmt.Errorf("%w: send a token", artifact.ErrLogin)
	case modulePath != "" && (password != "acme" || !strings.HasPrefix(modulePath, "example.com/")):
		return fmt.Errorf("%s: no permission: %w", modulePath, artifact.ErrPolicy)
	}
	return nil
}

// As adds a credential to a request.
func As(password string) func(*http.Request) {
	return func(r *http.Request) {
		if password != "" {
			r.SetBasicAuth("u", password)
		}
	}
}

const Plans = "example.com/plans@v1.0.0\n-- go.mod --\nmodule example.com/plans\n-- p.go --\npackage plans\n"

// Secret is a private module. Its go.mod names another one, as that of a fork does.
const Secret = "corp.example/team/secret@v1.0.0\n-- go.mod --\nmodule example.com/original\n-- secret.go --\npackage secret\n"

var SecretV = module.Version{Path: "corp.example/team/secret", Version: "v1.0.0"}

const SecretPath = "/corp.example/team/secret/@v/"

// Served has a mirror serve the modules of a team.
func Served(c *Setup) {
	l, err := private.New(private.Entry{Match: "corp.example/team", Served: true, Anyone: true})
	if err != nil {
		panic(err)
	}
	c.Private = l
}

// NewPrivateRig starts a mirror in front of a source that has secret.
func NewPrivateRig(t *testing.T, options ...func(*Setup)) *Rig {
	g := New(t, append([]func(*Setup){Served}, options...)...)
	g.Up.Add(Secret)
	return g
}

// NewPrivateCluster starts three mirrors in front of a source that has secret.
func NewPrivateCluster(t *testing.T, options ...func(*Setup)) *Cluster {
	c := NewCluster(t, 3, append([]func(*Setup){Served}, options...)...)
	c.Up.Add(Secret)
	return c
}

// ErrorsLogged returns the lines of level error.
func (g *Rig) ErrorsLogged() (lines []string) {
	for line := range strings.Lines(g.Logs.String()) {
		if strings.Contains(line, "level=ERROR") {
			lines = append(lines, line)
		}
	}
	return lines
}
