package cli

import (
	"strings"
	"testing"

	"modmirror/replicate/backup"
)

// The operator learns before the confirmation that all clients must change.
func TestRecoverAnnouncesEndOfName(t *testing.T) {
	var b strings.Builder
	survivorReport{OwnSumDB: backup.Inherited{{Name: "sum.example.com"}}}.printPlan(&b)
	if !strings.Contains(b.String(), "sum.example.com") || !strings.Contains(b.String(), "new GOSUMDB") {
		t.Errorf("the plan does not name the database:\n%s", &b)
	}
}
