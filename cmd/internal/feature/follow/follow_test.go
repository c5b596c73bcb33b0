package follow

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"
	"time"

	"modmirror/mirror/remote/feed"
	"modmirror/replicate/cluster"
)

// A claim is unchanged after it is sent in a node's status. A malformed claim does not affect the
// rest of the status.
func TestClaimInStatus(t *testing.T) {
	want := feed.Claim{Feed: "https://mirror.example.com", Cluster: "C", Since: time.Date(2026, 7, 1, 12, 0, 0, 0, time.UTC)}
	b, err := json.Marshal(cluster.Status{Feed: marshalClaim(&want)})
	if err != nil {
		t.Fatal(err)
	}
	said, _ := cluster.ParseStatus(b).(*cluster.Status)
	if got := parseClaim(said.Feed); got == nil || !reflect.DeepEqual(*got, want) {
		t.Errorf("%s arrives as %+v", b, got)
	}
	if b, err := json.Marshal(cluster.Status{Feed: marshalClaim(nil)}); err != nil || strings.Contains(string(b), `"feed"`) {
		t.Errorf("without a claim: %s, %v", b, err)
	}
	for _, none := range []string{`null`, `7`, `{"since":"yesterday"}`} {
		said, _ := cluster.ParseStatus([]byte(`{"id":"A","feed":` + none + `}`)).(*cluster.Status)
		if said == nil || said.ID != "A" || parseClaim(said.Feed) != nil {
			t.Errorf("%s: %+v", none, said)
		}
	}
}
