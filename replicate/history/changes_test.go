package history

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/replicate/catalog"
)

func withTokens(revoked string, tokens ...Token) State {
	s := State{Tokens: map[string]Token{}, Revoked: map[string]bool{revoked: true}}
	for _, t := range tokens {
		s.Tokens[t.Hash] = t
	}
	return s
}

func TestWhichTokensCountAsRevoked(t *testing.T) {
	ci := newToken("ci")
	former := Token{Hash: "ci", ID: "former", Kind: catalog.Rotated, Owner: "token ci"}
	derived := Token{Hash: "derived", ID: "derived", Kind: catalog.Session, Owner: "token ci", Parent: "ci"}
	wide := Token{Hash: "p", ID: "p", Kind: catalog.Personal, Owner: "person a", Read: []string{"corp.example"}}
	narrow := wide
	narrow.Read = []string{"corp.example/team"}

	for _, tt := range []struct {
		name         string
		ours, theirs State
		want         []string
	}{
		{"revoked there", withTokens("", ci), withTokens("ci"), []string{"ci"}},
		{"made here after the copy", withTokens("", ci), withTokens(""), nil},
		{"made here from one that is revoked there", withTokens("", ci, derived), withTokens("ci"), []string{"ci", "token ci"}},
		{"rotated there", withTokens("", ci), withTokens("ci", former), []string{"ci"}},
		{"rotated before the copy", withTokens("ci", former), withTokens("ci", former), nil},
		{"with fewer permissions there", withTokens("", wide), withTokens("", narrow), []string{"person a"}},
		{"with fewer permissions here", withTokens("", narrow), withTokens("", wide), nil},
	} {
		if got := Lacks(tt.ours, tt.theirs).Revoked; !slices.Equal(got, tt.want) {
			t.Errorf("a token that is %s: Revoked = %q, want %q", tt.name, got, tt.want)
		}
	}
}

// stateAfterEdits returns the state of a catalog whose token has had the given lists of read patterns,
// one after another.
func stateAfterEdits(t *testing.T, lists string) State {
	t.Helper()
	now := time.Date(2026, 3, 4, 0, 0, 0, 0, time.UTC)
	commands := []catalog.Command{
		catalog.LevelCommand{Level: catalog.NewestLevel},
		catalog.TokenCommand{Token: catalog.Token{Name: "ci", Created: now, By: "root"}},
	}
	for list := range strings.FieldsSeq(lists) {
		now = now.Add(time.Second)
		commands = append(commands, catalog.EditCommand{Name: "ci", Read: strings.Split(list, ","), At: now, By: "root"})
	}

	path := catalog.Path(t.TempDir())
	c := catalog.New(path, nil)
	if err := errors.Join(catalog.Create(path), catalog.Repeat(path, commands, now, now), c.Open(true)); err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	var s State
	if err := s.readTokens(t.Context(), &c.Reader, now); err != nil {
		t.Fatal(err)
	}
	return s
}

func TestOnlyAWithdrawnPatternCountsAsARevocation(t *testing.T) {
	for _, tt := range []struct {
		name, ours, theirs string
		want               bool
	}{
		{"narrowed there", "a.b", "a.b a.b/x", true},
		{"widened here", "a.b/x a.b", "a.b/x", false},
		{"widened there", "a.b/x", "a.b/x a.b", false},
		{"replaced here", "a.b c.d", "a.b", false},
		{"widened and then replaced there", "a.b/x", "a.b/x a.b c.d", true},
		{"withdrawn and granted again there", "a.b", "a.b c.d a.b", false},
		{"granted again here", "a.b c.d a.b", "a.b c.d", false},
		{"withdrawn a second time there", "a.b c.d a.b", "a.b c.d a.b c.d", true},
		{"narrowed differently on both sides", "a.b,c.d a.b", "a.b,c.d c.d", true},
	} {
		if got := Lacks(stateAfterEdits(t, tt.ours), stateAfterEdits(t, tt.theirs)).Revoked; len(got) > 0 != tt.want {
			t.Errorf("a token that is %s: Revoked = %q, want a revocation: %v", tt.name, got, tt.want)
		}
	}
}

// A bucket of an older release has no list of revoked tokens.
func TestMissingTokenIsRevokedOnlyInAnEarlierHistory(t *testing.T) {
	original, restored := withTokens("", newToken("ci")), withTokens("", newToken("ci"))
	original.Cluster, restored.Cluster, restored.Ancestors = "A", "B", []string{"A"}
	read := func(ours, theirs State) BucketRead {
		theirs.Tokens, theirs.Incomplete = nil, true
		created := map[string]time.Time{"ci": {}}
		return BucketRead{Backup: Backup{Address: "s3://prod"}, Ours: ours, Theirs: theirs, Created: created}
	}

	if c := (Facts{}).Compare(read(restored, original)); len(c.Adopt.Tokens) != 1 {
		t.Errorf("the restored cluster adopts %+v, want the revocation of ci", c.Adopt)
	}

	f, e := Facts{Self: original}, read(original, restored)
	c, v := f.Compare(e), Decide(Next(f, e))
	if c.Adopt.Count()+v.Refuse.Count() > 0 || !strings.Contains(v.Rivals[0].Cause, "its revocations cannot all be read") {
		t.Errorf("the original's verdict = %+v, want no restriction, and a problem that says so", v)
	}
}

func TestUploadWithOtherContentIsLost(t *testing.T) {
	ours := State{Uploads: map[string]string{"m@v1": "h1:a", "m@v2": "h1:b"}}
	theirs := State{Uploads: map[string]string{"m@v1": "h1:a", "m@v2": "h1:c", "m@v3": "h1:d"}}
	if got, want := Lacks(ours, theirs).Uploads, []string{"m@v2", "m@v3"}; !slices.Equal(got, want) {
		t.Errorf("Uploads = %q, want %q", got, want)
	}
}

func TestAdoptedAndLiftedRestrictionsDoNotOutweighVersions(t *testing.T) {
	moment := time.Date(2026, 3, 4, 0, 0, 0, 0, time.UTC)
	restored := withTokens("shrunk")
	restored.Cluster, restored.Ancestors = "B", []string{"A"}
	restored.Removals = []artifact.Removal{{Module: module.Version{Path: "lifted"}, Time: moment.Add(-time.Hour)}}
	original := withTokens("", Token{Hash: "shrunk", ID: "shrunk", Kind: catalog.Personal})
	original.Cluster, original.Index = "A", 1

	read := BucketRead{Backup: Backup{Address: "s3://prod", Moment: moment, Versions: 1}, Ours: restored, Theirs: original}
	if r := Decide(Next(Facts{Self: restored}, read)).Rivals[0]; r.KeepOurs {
		t.Errorf("Remedy = %q, want the restore of the bucket first", r.Remedy)
	}
}

func TestUpgradeAfterTheCopyHidesRevocations(t *testing.T) {
	original := State{Cluster: "A", Upgraded: "A"}
	for upgraded, want := range map[string]bool{"A": false, "": false, "B": true} {
		restored := Sighting{State: State{Cluster: "B", Ancestors: []string{"A"}, Upgraded: upgraded}, Nodes: []Node{{}}}
		if got := Decide(Facts{Self: original, Seen: Sightings{Peers: []Sighting{restored}}}).Rivals[0].Incomplete; got != want {
			t.Errorf("a copy that was upgraded as %q: Incomplete = %v, want %v", upgraded, got, want)
		}
	}
}

func TestDamagedBucketWithdrawsNoRevocation(t *testing.T) {
	original, restored := withTokens("", newToken("ci")), withTokens("ci")
	original.Cluster, restored.Cluster, restored.Ancestors = "A", "B", []string{"A"}
	read := BucketRead{Backup: Backup{Address: "s3://prod"}, Ours: original, Theirs: restored}
	f := Next(Facts{Self: original}, read)

	read.Theirs, read.Unreadable = State{Cluster: "B"}, true
	if got := Decide(Next(f, read)).Refuse.Tokens; len(got) != 1 {
		t.Errorf("refused tokens = %+v, want ci", got)
	}
}

func TestPartitionedNodePrefersItsClusterToADrill(t *testing.T) {
	production, drill := withTokens("", newToken("ci")), withTokens("ci")
	production.Cluster, drill.Cluster, drill.Ancestors, drill.Index = "A", "B", []string{"A"}, 1
	f := Next(Facts{Self: production}, Polled{NoQuorum: true, Others: []Node{{Address: "member"}}})

	// At the address of a member, the copy is a recovery.
	for address, want := range map[string]bool{"elsewhere": true, "member": false} {
		seen := PeerSeen{Node: Node{Address: address}, Ours: production, Theirs: drill}
		if r := Decide(Next(f, seen)).Rivals[0]; r.KeepOurs != want {
			t.Errorf("copy at %q: Remedy = %q, want this cluster first: %v", address, r.Remedy, want)
		}
	}
}

func TestOnlyAnAddedPatternIsALostPermission(t *testing.T) {
	for _, tt := range []struct{ name, ours, theirs, want string }{
		{"added there", "a.b", "a.b a.b,c.d", "a.b,c.d"},
		{"widened there", "a.b/x", "a.b/x a.b", "a.b"},
		{"added on both sides", "a.b a.b,c.d", "a.b a.b,e.f", "a.b,c.d,e.f"},
		{"withdrawn here", "a.b,c.d a.b", "a.b,c.d", ""},
		{"withdrawn and granted again there", "a.b,c.d a.b", "a.b,c.d a.b a.b,c.d", "a.b,c.d"},
		{"replaced there, which revokes the token", "a.b", "a.b c.d", ""},
	} {
		var got []string
		for _, token := range Lacks(stateAfterEdits(t, tt.ours), stateAfterEdits(t, tt.theirs)).Grants.Widened {
			got = append(got, token.Read...)
		}
		if strings.Join(got, ",") != tt.want {
			t.Errorf("a pattern that is %s: the token should read %q, want %q", tt.name, got, tt.want)
		}
	}
}

func TestRestoreNamesNoPermissionThatAnyCatalogHasWithdrawn(t *testing.T) {
	r := NewRestore(stateAfterEdits(t, "a.b"))
	r.GiveUp(stateAfterEdits(t, "a.b a.b,c.d"))
	r.GiveUp(stateAfterEdits(t, "a.b a.b,c.d a.b"))
	if _, widened := r.Lost(); len(widened) > 0 {
		t.Errorf("Lost() = %+v, want no permission", widened)
	}
}

func TestWhichPolicyIsNewer(t *testing.T) {
	now := time.Date(2026, 3, 4, 0, 0, 0, 0, time.UTC)
	ours := artifact.Policy{Version: 2, Time: now, Text: "ours"}
	for _, tt := range []struct {
		name   string
		theirs artifact.Policy
		want   bool
	}{
		{"a later time", artifact.Policy{Version: 1, Time: now.Add(time.Second), Text: "theirs"}, true},
		{"an earlier time", artifact.Policy{Version: 3, Time: now.Add(-time.Second), Text: "theirs"}, false},
		{"the same time and a higher version", artifact.Policy{Version: 3, Time: now, Text: "theirs"}, true},
		{"the same time and a lower version", artifact.Policy{Version: 1, Time: now, Text: "theirs"}, false},
		{"the same text", artifact.Policy{Version: 3, Time: now.Add(time.Second), Text: "ours"}, false},
	} {
		if got := Lacks(State{Policy: ours}, State{Policy: tt.theirs}).Policy; got > 0 != tt.want {
			t.Errorf("a policy with %s: Policy = %d, want it to be newer: %v", tt.name, got, tt.want)
		}
	}
}
