package upstream

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest"
)

func TestRecheckTellsRemovalsFromOtherRefusals(t *testing.T) {
	m := module.Version{Path: "example.com/m", Version: "v1.0.0"}
	const removed = "example.com/m@v1.0.0 was removed from this mirror: "
	const blocked = "the upstream mirror has removed it"

	for name, tt := range map[string]struct {
		status      int
		codes, body string
		wantReason  string // "" if the version is not removed
		wantUndone  bool
		wantFailure bool
	}{
		"removed":                   {status: 403, codes: "content removed", body: removed + "leak", wantReason: blocked + ": leak"},
		"a gateway drops the codes": {status: 403, body: removed + "leak", wantReason: blocked + ": leak"},
		"blocked at a follower":     {status: 403, codes: "content removed", body: "v1.0.0 is refused", wantReason: blocked},
		"the reason quotes a malware report": {status: 403, codes: "content removed",
			body: removed + "see below\n" + mirrortest.MalwareText, wantReason: blocked + ": see below"},
		"a rule quotes a removal": {status: 403, codes: "content", body: "v1.0.0 is refused\nreason: " + removed, wantUndone: true},
		"narrowed token":          {status: 403, codes: "none", body: "no permission", wantFailure: true},
		"not found":               {status: 404, body: removed},
	} {
		t.Run(name, func(t *testing.T) {
			source := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				w.Header().Set(artifact.CodeHeader, tt.codes)
				http.Error(w, tt.body, tt.status)
			}))
			defer source.Close()
			l, err := Parse(source.URL, Config{})
			if err != nil {
				t.Fatal(err)
			}
			defer l.Close()

			block, found, err := l.Recheck(t.Context(), m)
			if (err != nil) != tt.wantFailure {
				t.Errorf("Recheck() fails with %v, want a failure: %v", err, tt.wantFailure)
			}
			if found != (tt.wantReason != "") || block.Removed != found || block.Reason != tt.wantReason {
				t.Errorf("Recheck() = %+v, %v, want the reason %q", block, found, tt.wantReason)
			}

			undone, _ := l.ServesAgain(t.Context(), artifact.Block{Module: m, Source: source.URL, Removed: true})
			if undone != tt.wantUndone {
				t.Errorf("ServesAgain() = %v, want %v", undone, tt.wantUndone)
			}
		})
	}
}
