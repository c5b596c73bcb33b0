package advisory

import (
	"fmt"
	"path/filepath"
	"testing"
)

func TestSeverityComesFromAliases(t *testing.T) {
	entries := []struct{ id, aliases, severity, want string }{
		{"GO-1", `"ghsa-a", "GHSA-b"`, `null`, "high"},
		{"GO-2", ``, `null`, "moderate"},
		{"GO-3", `"CVE-3"`, `null`, "high"},
		{"GO-4", `"CVE-4", ""`, `{"score": 9}`, "unrated"},
		{"GHSA-a", `"CVE-3", ""`, `"HIGH"`, "high"},
		{"GHSA-b", `"GO-2", "CVE-3"`, `"MODERATE"`, "moderate"},
	}
	feed := ""
	for _, e := range entries {
		feed += fmt.Sprintf(`{"id": %q, "aliases": [%s], "database_specific": {"severity": %s},
			"affected": [{"package": {"name": "example.com/%[1]s"}}]}`, e.id, e.aliases, e.severity)
	}

	x, err := readFile(t.Context(), write(t, filepath.Join(t.TempDir(), "feed"), feed))
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		severity := x.Match("example.com/"+e.id, "v1.0.0")[0].Severity
		text, err := severity.MarshalText()
		if string(text) != e.want || err != nil {
			t.Errorf("severity of %s = %s, %v, want %s", e.id, text, err, e.want)
		}

		var parsed Severity
		if err := parsed.UnmarshalText(text); parsed != severity || err != nil {
			t.Errorf("UnmarshalText(%s) gives %v, %v, want %v", text, parsed, err, severity)
		}
	}
}
