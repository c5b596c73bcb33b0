package config

import (
	"errors"
	"strings"
	"testing"

	"github.com/spf13/pflag"
)

// clusterFlags parses args as serve does.
func clusterFlags(t *testing.T, args ...string) (c Cluster) {
	t.Helper()
	fs := pflag.NewFlagSet("", pflag.ContinueOnError)
	c.flags(fs)
	if err := fs.Parse(args); err != nil {
		t.Fatalf("%q: %v", args, err)
	}
	return c
}

// --offline and --no-upstream exclude each other.
func TestOfflineOrNoUpstream(t *testing.T) {
	var c Node
	fs := pflag.NewFlagSet("", pflag.ContinueOnError)
	c.Flags(fs)
	if err := fs.Parse([]string{"--offline", "--no-upstream", "--join", "a", "--cluster-token-file", "f"}); err != nil {
		t.Fatal(err)
	}
	if err := c.Validate(); !errors.Is(err, ErrUsage) || !strings.Contains(err.Error(), "set only one") {
		t.Errorf("both: %v", err)
	}
}

func TestClusterFlags(t *testing.T) {
	const tok = "--cluster-token-file=f"
	for _, test := range []struct {
		args string
		want string // in the error; "": none
	}{
		{"", ""},
		{"--bootstrap-expect 1", "needs a cluster token"}, // other machines can reach the port
		{"--bootstrap-expect 1 " + tok, ""},
		{"--bootstrap-expect 3 --join a,b,c " + tok, ""},
		{"--bootstrap-expect 5 --join dns:a:1,srv:_x._tcp.b " + tok, ""},
		{"--bootstrap-expect 3 " + tok, "set --join"},
		{"--bootstrap-expect 2 --join a " + tok, "want 1, 3 or 5"},
		{"--bootstrap-expect -1 --join a " + tok, "want 1, 3 or 5"},
		{"--bootstrap-expect 3 --join a --role replica " + tok, "cannot create"},
		{"--join a --role replica " + tok, ""},
		{"--role king", "want voter or replica"},
		{"--voters 4", "want 1, 3 or 5"},
		{"--voters 5", ""},
		{"--raft-profile fast", "want auto, lan, wan"},
		{"--raft-profile wan", ""},
		{"--leader-priority 1001", "from -1000 to 1000"},
		{"--leader-priority -1", ""},
		{"--on-quorum-loss wait", "want passthrough or fail"},
		{"--on-quorum-loss fail", ""},
		{"--join a", "needs the cluster token"},
		{"--join a:0 " + tok, "in --join"},
		{"--join http://a " + tok, "in --join"},
		{"--peer-listen :3001", "needs a cluster token"},
		{"--peer-listen 0.0.0.0:3001", "needs a cluster token"},
		{"--peer-listen 127.0.0.1:3001", ""},
		{"--peer-listen [::1]:3001", ""},
		{"--peer-listen localhost:3001", ""},
		{"--peer-listen localhost", "want host:port"},
		{"--peer-listen localhost:nothing", "is not a port"},
		{"--advertise a:1", "needs a cluster token"},
		{"--advertise a:1 " + tok, ""},
		{"--advertise a " + tok, "want host:port"},
		{"--advertise :1 " + tok, "want host:port"},
		{"--peer-ca a --peer-cert b --peer-key c", ""},
		{"--peer-ca a --peer-cert b", "must be set together"},
		{"--peer-key c", "must be set together"},
		{"--peer-ca a --peer-cert b --peer-key c " + tok, "not both"},
		{"--join a --peer-ca a --peer-cert b --peer-key c", ""},
		{"--node-id a.b-c_1", ""},
		{"--node-id -a", "--node-id"},
		{"--node-id a/b", "--node-id"},
		{"--zone " + strings.Repeat("z", 64), "--zone"},
		{"--no-upstream", "--join"},
		{"--no-upstream --join a " + tok, ""},
		{"--zone " + strings.Repeat("z", 63), ""},
	} {
		c := clusterFlags(t, strings.Fields(test.args)...)
		err := c.validate()
		if (err == nil) != (test.want == "") || err != nil && (!strings.Contains(err.Error(), test.want) || !errors.Is(err, ErrUsage)) {
			t.Errorf("%s: %v, want %q", test.args, err, test.want)
		}
	}
}

// A node without cluster settings can be joined only from this machine.
func TestPeerListen(t *testing.T) {
	for args, want := range map[string]string{
		"":                         "localhost:3001",
		"--node-id a --zone z":     "localhost:3001",
		"--voters 5":               "localhost:3001",
		"--cluster-token-file f":   ":3001",
		"--bootstrap-expect 3":     ":3001",
		"--join a":                 ":3001",
		"--advertise a:1":          ":3001",
		"--peer-ca a":              ":3001",
		"--peer-listen 10.0.0.1:9": "10.0.0.1:9",
	} {
		c := clusterFlags(t, strings.Fields(args)...)
		if got := c.PeerAddress(); got != want {
			t.Errorf("%q: %s, want %s", args, got, want)
		}
	}
}
