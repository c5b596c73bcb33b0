package edge

import (
	"testing"

	"modmirror/replicate/sites"
)

// The other nodes of a --keep-all cluster ask for the status of a node that has no rules yet.
func TestMissingDatabasesBeforeFirstRules(t *testing.T) {
	e := &Edge{storage: Storage{Rules: new(sites.Site)}}

	if got := e.missingDatabases(); len(got) > 0 {
		t.Errorf("missingDatabases() = %q, want none", got)
	}
}
