package server

import (
	"bytes"
	"cmp"
	"context"
	"net/http"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/report/metric"
	"modmirror/mirror/guard"
	"modmirror/mirror/web/usage"
	"modmirror/replicate/cluster"
	"modmirror/replicate/peer"
)

// Only nodes call peerUsage.
var peerUsage = api.Post[usage.Cursor, usage.Report]("/v1/usage", api.ClusterToken, 1<<10)

// usageService connects the figures of the dashboard to the node.
type usageService struct {
	n       *Node
	monitor *usage.Monitor
}

func openUsage(n *Node) *usageService {
	u := &usageService{n: n}
	u.monitor = usage.Open(usage.Config{
		File:       filepath.Join(n.config.DataDir, "usage.json"),
		CheckSpace: n.checkDisk,
		Log:        n.log,
		Take:       n.traffic.Take,
		Free:       func() int64 { return int64(n.disk.Status().Free) },
		Sources:    u.sources,
		BackedUp:   u.backedUp,
		Peers:      u.peers,
		FindEdges:  func(ctx context.Context) { n.edges.List(ctx) },
		Position:   pageSource{n}.Position,
		Zips:       n.replica.Retention.Stored,
		Ledger:     n.rules.recorder.Own(),
		Private:    n.isPrivate,
	})
	n.parts.onRun(u.monitor.Run)
	n.parts.onClose(u.monitor.Close)

	var set metric.Set
	stored := metric.OnScrape(&set, func() (*usage.Totals, bool) {
		totals := u.monitor.Stored(context.Background())
		return totals, totals != nil
	})
	stored.Gauge("modmirror_stored_bytes", "Bytes of all zips that the cluster stores, each counted once.",
		func(t *usage.Totals) float64 { return float64(t.Bytes) })
	set.MustRegister(n.metrics)
	return u
}

// countFetched counts an artifact that this node has stored from its source.
func (n *Node) countFetched(mv module.Version, size int64) {
	audience, err := n.modules.guard.AudienceOf(mv.Path)
	if err != nil {
		audience = guard.Readers
	}
	n.traffic.CountFetched(audience, size)
}

func (u *usageService) backedUp() time.Time {
	if !u.n.backup.Writes() {
		return time.Time{}
	}
	return u.n.backup.Writer.Status(context.Background()).Current
}

func (u *usageService) peers() (peers []usage.Peer) {
	for _, m := range u.n.members.Others() {
		seen, _ := u.n.members.Seen(m.ID)
		peers = append(peers, usage.Peer{
			ID:        m.ID,
			Name:      cmp.Or(m.Name, cluster.ShortID(m.ID)),
			Reachable: seen.Healthy,
			Ask: func(ctx context.Context, have usage.Cursor) (usage.Report, error) {
				return peerUsage.Call(ctx, usagePeer{u.n.membership.link, m}, have)
			},
		})
	}
	return peers
}

// usagePeer is the [api.Transport] to another node.
type usagePeer struct {
	link   *peer.Link
	member peer.Member
}

func (p usagePeer) Call(ctx context.Context, method, path string, body []byte) ([]byte, error) {
	resp, err := p.link.Do(ctx,
		peer.Request{Node: p.member.ID, Addr: p.member.Address, Method: method, Path: path, Body: bytes.NewReader(body)})
	if err != nil {
		return nil, err
	}

	body, _, err = cluster.ReadAnswer(resp)
	if resp.StatusCode == http.StatusNotFound {
		return nil, usage.ErrOldRelease
	}
	return body, err
}

func (u *usageService) answerPeer(r api.Request, have usage.Cursor) (usage.Report, error) {
	report := u.monitor.Report(r.Context(), have)
	report.Affected = u.n.exposures.Recent()
	return report, nil
}

func (u *usageService) noteBackup(r api.Request, note api.BackupNote) (api.None, error) {
	if point, err := u.n.replica.Catalog.Point(r.Context()); err != nil || point.Cluster != note.Cluster {
		return api.None{}, cmp.Or(err, artifact.BadRequest("the backup belongs to another cluster"))
	}

	now := time.Now().UTC().Truncate(time.Second)
	if note.Drill {
		u.monitor.Record(usage.Backups{Drill: now})
	} else {
		u.monitor.Record(usage.Backups{Backup: now})
	}
	return api.None{}, nil
}

// scopeOf returns the modules that the figures for a client may include.
func (u *usageService) scopeOf(r *http.Request) usage.Scope {
	reader, err := u.n.logins.Access.Reader(r)
	if err == nil && (reader.Admin || slices.Contains(reader.Read, "*")) {
		return usage.AllModules
	}
	return usage.PublicModules
}

// figures returns the figures that a client may see. As on /who, clients and refusals need a login.
func (u *usageService) figures(r *http.Request, period usage.Period) usage.Figures {
	const maxRows = 10
	f := u.monitor.Figures(r.Context(), period, u.scopeOf(r))

	modules := f.Modules
	f.Modules = nil
	for _, row := range modules {
		mv := module.Version{Path: row.Module, Version: row.Version}
		if len(f.Modules) < maxRows && u.n.mirror.Viewer().Shows(r, mv) {
			f.Modules = append(f.Modules, row)
		}
	}

	f.Clients = u.n.ledger.Visible(r, f.Clients, maxRows)
	f.Refusals = u.n.ledger.Visible(r, f.Refusals, maxRows)
	f.AddAffected(u.n.exposures.Recent())
	return f
}

// status returns the figures for the node's status.
func (u *usageService) status(ctx context.Context, scope usage.Scope) *api.Usage {
	f := u.monitor.Figures(ctx, usage.Day, scope)
	s := &api.Usage{
		Stored:     f.Stored,
		PublicOnly: scope == usage.PublicModules && len(u.n.privateModules.Served()) > 0,
		Requests:   f.Sum.Total(),
		LastBackup: f.Backups.Last(),
		LastDrill:  f.Backups.Drill,
	}

	if rate, ok := f.Sum.HitRate(); ok {
		s.HitRate = &rate
	}
	for _, absent := range f.Absent {
		s.Missing = append(s.Missing, absent.Node)
	}
	return s
}
