package modquery

import (
	"slices"
	"strings"
	"testing"
)

func TestLatestOfStoredVersions(t *testing.T) {
	const path = "example.com/m"
	goMods := map[string]string{"v1.0.0": "go 1.21", "v1.1.0": "go 1.21", "v1.2.0": "retract [v1.1.0, v1.2.0]"}

	for name, c := range map[string]struct {
		tagged, offered, harmful, candidates string
		want                                 Latest
	}{
		"a go.mod without a zip retracts": {
			tagged: "v1.0.0 v1.1.0 v1.2.0", offered: "v1.0.0 v1.1.0 v1.2.0", candidates: "v1.0.0 v1.1.0",
			want: Latest{Version: "v1.0.0", IsOffered: true, Retracting: "v1.2.0", Deprecating: "v1.2.0"},
		},
		"a deleted tag retracts nothing": {
			tagged: "v1.0.0 v1.1.0", offered: "v1.0.0 v1.1.0", candidates: "v1.0.0 v1.1.0 v1.2.0",
			want: Latest{Version: "v1.1.0", IsOffered: true, Retracting: "v1.1.0", Deprecating: "v1.1.0"},
		},
		"malware retracts, but does not deprecate": {
			tagged: "v1.0.0 v1.1.0 v1.2.0", offered: "v1.0.0 v1.1.0", harmful: "v1.2.0", candidates: "v1.0.0 v1.1.0 v1.2.0",
			want: Latest{Version: "v1.0.0", IsOffered: true, Retracting: "v1.2.0", Deprecating: "v1.1.0"},
		},
		"the newest version lacks its go.mod": {
			tagged: "v1.0.0 v1.2.0 v1.3.0", offered: "v1.0.0 v1.2.0 v1.3.0", candidates: "v1.0.0 v1.2.0",
			want: Latest{Version: "v1.0.0", IsOffered: true, Retracting: "v1.2.0", Deprecating: "v1.2.0"},
		},
		"a retracted version beats a refused one": {
			tagged: "v1.1.0 v1.2.0", offered: "v1.1.0", candidates: "v1.1.0 v1.2.0",
			want: Latest{Version: "v1.1.0", Retracting: "v1.2.0", Deprecating: "v1.2.0"},
		},
		"a refused version beats a deleted tag": {
			tagged: "v1.0.0", candidates: "v1.0.0 v1.1.0",
			want: Latest{Version: "v1.0.0", Retracting: "v1.0.0", Deprecating: "v1.0.0"},
		},
		"all tags are deleted": {candidates: "v1.0.0 v1.1.0", want: Latest{Version: "v1.1.0"}},
		"nothing is stored":    {},
	} {
		t.Run(name, func(t *testing.T) {
			s := Stored{Path: path, Tagged: strings.Fields(c.tagged), Offered: strings.Fields(c.offered)}
			s.IsHarmful = func(v string) bool { return slices.Contains(strings.Fields(c.harmful), v) }
			s.GoMod = func(v string) (GoMod, bool) {
				if goMods[v] == "" {
					return GoMod{}, false
				}
				return ParseGoMod(path, []byte("module "+path+"\n"+goMods[v]+"\n")), true
			}

			if got := s.Latest(strings.Fields(c.candidates)); got != c.want {
				t.Errorf("Latest(%s) = %+v, want %+v", c.candidates, got, c.want)
			}
		})
	}
}
