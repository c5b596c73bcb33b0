package cluster

import (
	"context"
	"errors"
	"io/fs"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/replicate/peer"
)

// The holders follow from the statuses where possible, and are unknown otherwise.
func TestJudgeHolders(t *testing.T) {
	zip := artifact.RefOf([]byte("zip"))
	at := time.Now()
	for name, test := range map[string]struct {
		member MemberView
		blobs  int
		want   string
	}{
		"it has all":                          {MemberView{Seen: at, Alive: true, Seq: 10, Blobs: 10}, 1, "holds"},
		"it had all, and does not respond":    {MemberView{Seen: at, Seq: 10, Blobs: 10}, 1, "holds"},
		"it lacks something later":            {MemberView{Seen: at, Alive: true, Seq: 10, Blobs: 6, Missing: 1}, 1, "holds"},
		"it lacks this or something earlier":  {MemberView{Seen: at, Alive: true, Seq: 10, Blobs: 5, Missing: 1}, 1, "not known"},
		"the same, and there are no blobs":    {MemberView{Seen: at, Alive: true, Seq: 10, Blobs: 5, Missing: 1}, 0, "holds"},
		"its catalog does not go that far":    {MemberView{Seen: at, Alive: true, Seq: 5, Blobs: 5}, 1, "does not"},
		"the same, and nobody knows if still": {MemberView{Seen: at, Seq: 5, Blobs: 5}, 1, "not known"},
		"it never said anything":              {MemberView{}, 1, "not known"},
		"it is this node":                     {MemberView{ID: "SELF", Seen: at, Alive: true, Seq: 10, Blobs: 10}, 1, "does not"}, // it checks its own store
	} {
		h := holderSearch{seq: 5, blobs: []artifact.Ref{zip, zip}[:test.blobs]}
		h.fromStatuses([]MemberView{test.member}, "SELF", func(artifact.Ref) bool { return false })
		got := map[Holder]string{{ID: test.member.ID, Holds: true, Known: true}: "holds", {ID: test.member.ID, Known: true}: "does not", {ID: test.member.ID}: "not known"}[h.holders[0]]
		if got != test.want {
			t.Errorf("%s: %q (%+v), want %q", name, got, h.holders[0], test.want)
		}
	}
}

// fakeCatalog implements [VersionCatalog]. The seq of a version is its index, and the element is its
// zip.
type fakeCatalog []artifact.Ref

func (f fakeCatalog) SeqOf(_ context.Context, m module.Version) (int64, error) {
	place, err := strconv.ParseInt(m.Version, 10, 64)
	if err == nil && place >= int64(len(f)) {
		err = fs.ErrNotExist
	}
	return place, err
}

func (f fakeCatalog) Manifest(ctx context.Context, m module.Version) (man artifact.Manifest, err error) {
	place, err := f.SeqOf(ctx, m)
	if err == nil {
		man.Zip = f[place]
	}
	return man, err
}

// A member whose status is inconclusive gets one request for all versions. If that fails, it stays
// unknown.
func TestAskHolders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		here, gone := artifact.RefOf([]byte("here")), artifact.RefOf([]byte("gone"))
		var asked atomic.Int64
		h := Holders{self: "self", catalog: fakeCatalog{gone, here, gone}, has: func(ref artifact.Ref) bool { return ref == here },
			askPeer: func(ctx context.Context, m MemberView, blobs []artifact.Ref) (holds []bool, err error) {
				asked.Add(1)
				switch m.ID {
				case "hangs":
					<-ctx.Done()
					return nil, ctx.Err()
				case "odd":
					return []bool{true}, nil
				}
				for _, ref := range blobs {
					holds = append(holds, ref == here)
				}
				return holds, nil
			}}
		v := View{}
		for _, id := range []string{"self", "says", "hangs", "odd", "dead"} {
			v.Nodes = append(v.Nodes, MemberView{ID: id, Name: id, Seen: time.Now(), Alive: id != "dead", Seq: 10, Blobs: 1, Missing: 1})
		}
		begin := time.Now()
		all, err := h.Of(t.Context(), v, []module.Version{{Version: "0"}, {Version: "1"}, {Version: "2"}, {Version: "3"}})
		if err != nil || time.Since(begin) != holdsTimeout || asked.Load() != 3 {
			t.Fatalf("%v after %v and %d questions", err, time.Since(begin), asked.Load())
		}
		for i, want := range []string{"self:no says:yes hangs:yes odd:yes dead:yes", "self:yes says:yes hangs:? odd:? dead:?", "self:no says:no hangs:? odd:? dead:?", ""} {
			var got []string
			for _, o := range all[i] {
				got = append(got, o.Name+":"+map[[2]bool]string{{true, true}: "yes", {false, true}: "no", {}: "?"}[[2]bool{o.Holds, o.Known}])
			}
			if s := strings.Join(got, " "); s != want {
				t.Errorf("version %d: %s, want %s", i, s, want)
			}
		}
	})
}

// One request names at most maxBlobsPerQuery blobs.
func TestHoldsIsBounded(t *testing.T) {
	many := make([]artifact.Ref, maxBlobsPerQuery/2+1)
	all := []holderSearch{{seq: 5, blobs: many}, {seq: 5, blobs: many}}
	for i := range all {
		all[i].fromStatuses([]MemberView{{Seen: time.Now(), Alive: true, Seq: 10}}, "self", nil)
	}
	if open := unknownFor(all, 0); len(open) != 1 {
		t.Errorf("asked about %d blobs at once", len(open)*len(many))
	}
}

// A node reports which blobs it stores. An answer of the wrong length is an error.
func TestAskHolds(t *testing.T) {
	g := newRelayRig(t)
	g.fetcher.store.(*blobs).add(g.want.Ref)
	here := func(r *http.Request) (any, error) { return answerHolds(r, g.fetcher.store) }
	ask := func(id string, f func(*http.Request) (any, error)) ([]bool, error) {
		l := g.open(id)
		l.Handle("POST /v1/holds", Answering(f))
		return askHolds(g.raft.Link, discard)(t.Context(), MemberView{ID: id, Address: l.Self().Address}, []artifact.Ref{artifact.RefOf([]byte(theBlob)), artifact.RefOf([]byte("gone"))})
	}
	if got, err := ask("STORE", here); err != nil || !slices.Equal(got, []bool{true, false}) {
		t.Errorf("%v, %v", got, err)
	}
	if _, err := ask("ODD", func(*http.Request) (any, error) { return holdsResponse{Holds: []bool{true}}, nil }); err == nil {
		t.Error("one answer is taken for two blobs")
	}
}

// A request with too many blobs or a malformed digest is refused.
func TestHoldsQuestionIsBounded(t *testing.T) {
	g := newRelayRig(t)
	l := g.open("STORE")
	l.Handle("POST /v1/holds", Answering(func(r *http.Request) (any, error) { return answerHolds(r, g.fetcher.store) }))
	for _, body := range []string{`{"blobs":[` + strings.TrimSuffix(strings.Repeat(`{},`, maxBlobsPerQuery+1), ",") + `]}`, `{"blobs":[{"digest":"x"}]}`, `[]`, strings.Repeat(" ", 65<<10)} {
		_, err := g.raft.Link.Call(t.Context(), peer.Request{Node: "STORE", Addr: l.Self().Address, Method: http.MethodPost, Path: "/v1/holds"}, []byte(body), 1<<10)
		var status *peer.StatusError
		if !errors.As(err, &status) || status.Code == http.StatusNotFound || errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%.30s is answered with %v", body, err)
		}
	}
}
