package mirror_test

import (
	"context"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/modfacts"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/fetch"
	"modmirror/mirror/fetch/fetchtest"
	"modmirror/mirror/mirrortest/rig"
)

const (
	utilPath   = "example.com/plans/util"
	utilList   = "/" + utilPath + "/@v/list"
	utilLatest = "/" + utilPath + "/@latest"
	utilZip    = "/" + utilPath + "/@v/v0.1.0.zip"
)

// nestedHost is a git source whose responses for the list and @latest of utilPath can be replaced.
type nestedHost struct {
	fetch.Upstream
	responses atomic.Pointer[nestedResponses]
}

type nestedResponses struct {
	list               string
	listErr, latestErr error
}

func failWith(err error) *nestedResponses { return &nestedResponses{listErr: err, latestErr: err} }

func (h *nestedHost) Ask(ctx context.Context, q artifact.Question) (artifact.Reply, error) {
	r := h.responses.Load()
	switch {
	case r == nil || q.Module.Path != utilPath || q.Op == artifact.OpQuery:
		return h.Upstream.Ask(ctx, q)
	case q.Op == artifact.OpList:
		return fetchtest.Reply(q, r.list, r.listErr)
	}
	return fetchtest.Reply(q, "", r.latestErr)
}

// set changes the responses, and lets the caches expire. With nil, utilPath is a module.
func (h *nestedHost) set(r *nestedResponses) {
	synctest.Wait()
	h.responses.Store(r)
	time.Sleep(time.Hour)
}

func (h *nestedHost) install(c *rig.Setup) {
	c.Private, _ = private.New(private.Entry{Match: "example.com/plans", Served: true, Anyone: true, Kind: private.FromGit},
		private.Entry{Match: "example.com/team", Served: true})
	if h.Upstream == nil {
		h.Upstream = c.Upstream
	}
	c.Upstream, c.Access = h, rig.Doors{}
}

// sharedFacts commits the facts that a node learns to all nodes.
type sharedFacts struct {
	fetchtest.Index
	nodes func() []*rig.Node
}

func (x sharedFacts) PublishFacts(ctx context.Context, news ...modfacts.News) error {
	for _, n := range x.nodes() {
		if err := n.Index.PublishFacts(ctx, news...); err != nil {
			return err
		}
	}
	return nil
}

func wantUtil(g *rig.Rig, list string, latestStatus int, options ...func(*http.Request)) {
	g.T.Helper()
	if got := g.Want(utilList, 200, "", options...).Body; got != list {
		g.T.Errorf("list = %q, want %q", got, list)
	}
	g.Want(utilLatest, latestStatus, "", options...)
	g.Want(utilZip, 200, "PK", options...)
}

func TestStoredModuleDoesNotHidePackageOfParent(t *testing.T) {
	for name, tt := range map[string]struct {
		then   *nestedResponses
		list   string
		latest int
	}{
		"git is up":                 {failWith(artifact.ErrPackageOfParent), "", 404},
		"git is down":               {failWith(artifact.ErrUnavailable), "", 404},
		"the repository is deleted": {failWith(artifact.NotExist("gone")), "", 404},
		"a retracted tag appears":   {&nestedResponses{list: "v0.2.0\n", latestErr: artifact.NotExist("gone")}, "v0.2.0\n", 404},
		"the directory is deleted":  {failWith(artifact.ErrLeftGit), "v0.1.0\n", 200}, // its info names no commit
		"the module returns":        {nil, "v0.1.0\n", 200},
	} {
		rig.RunInBubble(t, name, func(t *testing.T) {
			var c *rig.Cluster
			h := &nestedHost{}
			c = rig.NewCluster(t, 3, h.install, func(s *rig.Setup) {
				s.Index = sharedFacts{s.Index, func() []*rig.Node { return c.Nodes }}
			})
			c.Up.Add(utilPath + "@v0.1.0\n-- a.go --\n")
			wantUtil(c.Nodes[2].Rig, "v0.1.0\n", 200) // these responses stay in its memory

			h.set(failWith(artifact.ErrPackageOfParent))
			wantUtil(c.Nodes[1].Rig, "", 404)

			h.set(tt.then)
			c.Nodes[1].Boot()
			for _, n := range []int{2, 1, 0} {
				wantUtil(c.Nodes[n].Rig, tt.list, tt.latest)
			}

			h.set(failWith(artifact.ErrUnavailable))
			c.Nodes[0].Want(utilLatest, tt.latest, "")
		})
	}
}

func TestVersionOfFormerPackageIsCheckedWhenStored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := &nestedHost{}
		g := rig.New(t, h.install)
		g.Up.Add(rig.Plans + "-- util/a.go --\n")
		g.Want("/example.com/plans/@v/v1.0.0.zip", 200, "PK")
		g.Want(utilList, 404, "")

		g.Up.Add(utilPath + "@v0.1.0\n-- a.go --\n")
		h.set(failWith(artifact.ErrPackageOfParent))
		g.Want(utilZip, 200, "PK")

		h.set(failWith(artifact.ErrUnavailable))
		wantUtil(g, "", 404)
	})
}

func TestFormerModuleIsNotOfferedAfterAnImport(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := &nestedHost{}
		g := rig.New(t, h.install)
		g.Up.Add(utilPath + "@v0.1.0\n-- a.go --\n")
		wantUtil(g, "v0.1.0\n", 200)
		h.set(failWith(artifact.ErrPackageOfParent))
		wantUtil(g, "", 404)

		h.set(failWith(artifact.ErrUnavailable))
		if err := g.Parts.Resolver.ImportListing(t.Context(), utilPath, nil, []byte(`{"Version":"v0.1.0"}`), time.Now()); err != nil {
			t.Fatal(err)
		}
		wantUtil(g, "", 404)
	})
}

func TestFormerModuleInAnotherRepositoryNeedsPermission(t *testing.T) {
	const moved = "-- .info --\n" + `{"Version":"v1.0.0","Origin":{"ReadAs":"example.com/team/x"}}`
	notFound := artifact.Absence{Text: "no module", Codes: "elsewhere package"}

	for name, tt := range map[string]struct {
		info   string
		status int // for a client that may read only the old name
		text   string
	}{
		"stored before the move": {`{"Version":"v0.1.0"}`, 200, "v0.1.0"},
		"stored after the move":  {`{"Version":"v0.1.0","Origin":{"ReadAs":"example.com/team/x/util"}}`, 401, "another repository"},
	} {
		rig.RunInBubble(t, name, func(t *testing.T) {
			h := &nestedHost{}
			g := rig.New(t, h.install)
			g.Up.Add(rig.Plans + moved)
			g.Up.Add(utilPath + "@v0.1.0\n-- a.go --\n-- .info --\n" + tt.info)
			g.Want(utilZip, 200, "PK", rig.As("acme"))

			for _, err := range []error{notFound, artifact.ErrUnavailable} {
				h.set(failWith(err))
				wantUtil(g, "", 404, rig.As("acme"))
				g.Want(utilList, tt.status, tt.text)
				g.Want(utilLatest, tt.status, tt.text)
			}
		})
	}
}
