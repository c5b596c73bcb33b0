package server

import (
	"testing"

	"modmirror/replicate/sites"
)

// The other nodes of a --keep-all cluster ask for the status of a node that has no rules yet.
func TestMissingDatabasesBeforeFirstRules(t *testing.T) {
	o := &edgeFeature{n: &Node{rules: ruleParts{centreRules: new(sites.Site)}}}

	if got := o.missingDatabases(); len(got) > 0 {
		t.Errorf("missingDatabases() = %q, want none", got)
	}
}
