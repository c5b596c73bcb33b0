package artifact

import (
	"testing"

	"golang.org/x/mod/module"
)

func TestRowOfARemoval(t *testing.T) {
	for version, want := range map[string]string{
		"v1.2.3":                             "v1.2.3-removed-upstream",
		"v1.2.3-rc.1":                        "v1.2.3-rc.1-removed-upstream",
		"v2.0.0+incompatible":                "v2.0.0-removed-upstream+incompatible",
		"v0.0.0-20260101000000-0123456789ab": "v0.0.0-20260101000000-0123456789ab-removed-upstream",
	} {
		b := Block{Module: module.Version{Path: "example.com/m", Version: version},
			Source: "https://mirror.example.com", Reason: "wrong licence", Stored: true, Removed: true}

		row := b.Row()
		if got := row.Module.Version; got != want || module.CanonicalVersion(got) != got {
			t.Errorf("the row of %s has the version %s, want %s", version, got, want)
		}
		if got := BlockOfRow(row); got != b {
			t.Errorf("BlockOfRow(%+v) = %+v, want %+v", row, got, b)
		}
	}
}

func TestMalwareCannotPoseAsARemoval(t *testing.T) {
	b := Block{Module: module.Version{Path: "example.com/m", Version: "v1.2.3-removed-upstream"},
		Source: "https://proxy.example.com", Reason: "malicious"}
	if got := BlockOfRow(b.Row()); got != b {
		t.Errorf("BlockOfRow(%+v) = %+v", b, got)
	}
}
