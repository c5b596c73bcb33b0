package config

import (
	"slices"
	"testing"

	"github.com/spf13/pflag"
)

// Each flag keeps its value in a reload, so that none is reported as changed.
func TestRereadOfFlags(t *testing.T) {
	var c Node
	fs := pflag.NewFlagSet("", pflag.ContinueOnError)
	c.Flags(fs)
	err := fs.Parse([]string{"--private", "a.example,b.example/*", "--low-disk", "7.5%", "--scrub-limit", "123456789",
		"--max-size", "1234567891B", "--session-lifetime", "36h", "--path-prefix", "/a,/b", "--list-ttl", "90s",
		"--wan-limit", "200mbit", "--ledger-keep", "6M", "--require-login"})
	if err != nil {
		t.Fatal(err)
	}
	c.Follow.URL = "https://source.example" // as the argument of modmirror follow does
	r, err := NewOrigin(fs).Read(c)
	if err != nil || len(r.Restart) > 0 || !r.Node.Private.Equal(c.Private) {
		t.Fatalf("got %+v, %v", r, err)
	}
	for _, name := range slices.Concat(Reloadable, readAtStart) {
		if fs.Lookup(name) == nil {
			t.Errorf("%s is no setting", name)
		}
	}
}
