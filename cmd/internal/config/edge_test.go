package config

import (
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"modmirror/cmd/internal/config/runfile"
)

func TestSettingsOfAnEdge(t *testing.T) {
	const (
		edge     = "--edge https://centre.example --edge-token-file token --cache-size 20GB "
		follower = "--follow https://centre.example --obey --edge-token-file token "
	)
	for args, want := range map[string]string{
		edge: "",
		follower + "--join a:3001 --cluster-token-file cluster-token": "",

		"--edge https://centre.example --edge-token-file token --keep-all --join a:3001 --cluster-token-file t": "",

		"--keep-all": "needs --edge",
		"--edge https://centre.example --cache-size 20GB":         "token add NAME --edge",
		"--edge https://centre.example --edge-token-file token":   "needs a limit",
		"--follow https://centre.example --edge-token-file token": "would not enforce the policy of",
		"--obey":                            "needs --follow",
		edge + "--obey":                     "always enforces the policy of its primary mirror",
		edge + "--keep-all":                 "remove it to keep all zips",
		edge + "--upstream direct":          "--upstream: an edge fetches from its primary mirror only",
		edge + "--cluster-token-file token": "not a member",
		edge + "--peer-listen :3001":        "opens only its client port",
		edge + "--max-size 1GB":             "--cache-size instead",
		follower + "--private corp.example": "private entries from its primary mirror",
		follower + "--no-malware-blocks":    "enforces the blocks",
		follower + "--cache-size 20GB":      "needs --bucket",
	} {
		var c Node
		fs := pflag.NewFlagSet("", pflag.ContinueOnError)
		c.Flags(fs)
		if err := fs.Parse(strings.Fields(args)); err != nil {
			t.Fatal(err)
		}
		err := c.Validate()
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", args, err, want)
		}
		if err == nil && c.IsCache() && !runfile.IsLoopback(c.PeerAddress()) {
			t.Errorf("%s: the internal port listens at %s", args, c.PeerAddress())
		}
	}
}
