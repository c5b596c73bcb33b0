package private

import (
	"encoding/json"
	"strings"
	"testing"
)

func TestEdgeHidesWhatItsPrimaryWithholds(t *testing.T) {
	known := []Entry{
		{Match: "corp.example/*", Public: true},
		{Match: "corp.example/secret-santa", Public: true},
	}
	paths := []string{"corp.example/secret-takeover", "corp.example/top-secret/api", "corp.example/secret-santa"}

	for _, pattern := range []string{"corp.example/secret*", "corp.example/*secret*", "corp.example/[rs]*"} {
		t.Run(pattern, func(t *testing.T) {
			primary, err := New(append(known, Entry{Match: pattern})...)
			if err != nil {
				t.Fatal(err)
			}
			edge, err := New(known...)
			if err != nil {
				t.Fatal(err)
			}
			edge.SetFingerprints(primary.Fingerprints())

			for _, path := range paths {
				if primary.Hide(path) != path && edge.Hide(path) != "(private)" {
					t.Errorf("the edge shows %s as %q, want (private)", path, edge.Hide(path))
				}
			}
			for _, path := range []string{"corp.example/secret-santa", "open.example/secret"} {
				if got := edge.Hide(path); got != path {
					t.Errorf("the edge shows the public %s as %q", path, got)
				}
			}
			if sent, _ := json.Marshal(primary.Fingerprints()); strings.Contains(string(sent), "secret") {
				t.Errorf("the fingerprints name the pattern: %s", sent)
			}
		})
	}
}

// The go command also requests each parent of a package, whose name can be the secret.
func TestEdgeHidesTheParentsOfWithheldPaths(t *testing.T) {
	primary, edge := Refused("corp.example/takeover/*,merger.example/*"), new(List)
	edge.SetFingerprints(primary.Fingerprints())

	for _, path := range []string{"corp.example/takeover", "merger.example", "corp.example/handbook", "open.example"} {
		if got, want := edge.PrimaryMayWithhold(path), primary.IsHidden(path); got != want {
			t.Errorf("PrimaryMayWithhold(%q) = %v, want %v", path, got, want)
		}
	}
}
