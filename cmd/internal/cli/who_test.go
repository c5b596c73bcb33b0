package cli

import (
	"net/netip"
	"strings"
	"testing"

	"modmirror/mirror/guard/ledger"
)

func TestWhoPrintsAddressesExceptInCSV(t *testing.T) {
	answer := ledger.Answer{Addresses: []ledger.Address{{Client: "token ci", Address: netip.MustParseAddr("192.0.2.7"), Edge: "paris"}}}
	url := mirrorThatSends(t, answer)
	wantOutput(t, commandAt(t, url, "who --client ci"), 0, "^token ci +192.0.2.7 .* paris$")
	if out := wantOutput(t, commandAt(t, url, "who --client ci --csv"), 0); strings.Contains(out, "192.0.2.7") {
		t.Errorf("the CSV has a second table:\n%s", out)
	}

	wantOutput(t, commandAt(t, url, "who --client 192.0.2.7"), 0, "recorded under its name", "^token ci ")

	answer.Warnings = []string{"node n2: no response"}
	wantOutput(t, commandAt(t, mirrorThatSends(t, answer), "who --client ci"), 1, "192.0.2.7", "node n2")
}
