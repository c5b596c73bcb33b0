package flight

import (
	"maps"
	"slices"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/stall"
)

// Download is a zip that is arriving at this node, or at a peer for which this node waits.
type Download struct {
	stall.Progress
	Module       module.Version
	Began        time.Time
	FailedClient bool // see [Group.NoteFailedClient]
}

// For names the artifact that the job gets, so that [Group.Downloads] can list it.
func (j Job) For(k artifact.Kind, mv module.Version) Job {
	if k == artifact.Zip {
		j.zip = mv
	}
	return j
}

// Downloads returns the running downloads of zips, the oldest first.
func (g *Group) Downloads() (all []Download) {
	g.mu.Lock()
	defer g.mu.Unlock()

	byAge := func(a, b *activeFlight) int { return a.began.Compare(b.began) }
	listed := map[module.Version]bool{} // several flights can wait for one download
	for _, f := range slices.SortedFunc(maps.Values(g.active), byAge) {
		p := stall.Latest(f.ctx)
		if f.zip.Path != "" && !listed[f.zip] && p.IsDownloading() {
			listed[f.zip] = true
			all = append(all, Download{Progress: p, Module: f.zip, Began: f.began, FailedClient: f.failedClient})
		}
	}
	return all
}

// NoteFailedClient records that a client's wait for a zip has ended before its download.
func (g *Group) NoteFailedClient(mv module.Version) {
	g.mu.Lock()
	defer g.mu.Unlock()

	for _, f := range g.active {
		if f.zip == mv {
			f.failedClient = true
		}
	}
}
