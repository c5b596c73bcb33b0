package website

import (
	"bytes"
	"cmp"
	"context"
	"iter"
	"net/http"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/config"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/report/metric"
	"modmirror/mirror/guard/ledger"
	"modmirror/mirror/web/usage"
	"modmirror/replicate/cluster"
	"modmirror/replicate/peer"
)

// PeerUsage is the endpoint at which other nodes get the figures of this one.
var PeerUsage = api.Post[usage.Cursor, usage.Report]("/v1/usage", api.ClusterToken, 1<<10)

// Usage connects the figures of the dashboard to the node.
type Usage struct {
	Monitor *usage.Monitor
	config  *Config
}

func openUsage(c *Config) *Usage {
	u := &Usage{config: c}
	u.Monitor = usage.Open(usage.Config{
		File:       filepath.Join(c.Settings.DataDir, usage.FileName),
		CheckSpace: c.CheckSpace,
		Log:        c.Log,
		Take:       c.Traffic.Take,
		Free:       func() int64 { return int64(c.Space.Status().Free) },
		Sources:    u.sources,
		BackedUp:   u.backedUp,
		Peers:      u.peers,
		FindEdges:  func(ctx context.Context) { c.Edges.List(ctx) },
		Position:   Source{config: c}.Position,
		Stored:     u.stored,
		Ledger:     c.Ledger.Own(),
		Private:    c.IsPrivate,
	})

	var set metric.Set
	stored := metric.OnScrape(&set, func() (*usage.Totals, bool) {
		totals := u.Monitor.Stored(context.Background())
		return totals, totals != nil
	})
	stored.Gauge("modmirror_stored_bytes", "Bytes of all zips that the cluster stores, each counted once.",
		func(t *usage.Totals) float64 { return float64(t.Bytes) })
	declareBackupMetrics(&set, u.Monitor.Backups, config.SystemUnit, c.Settings.DataDir)
	set.MustRegister(c.Metrics)
	return u
}

// stored returns the versions that modmirror list shows.
func (u *Usage) stored(ctx context.Context) iter.Seq2[artifact.Manifest, error] {
	return u.config.Replica.Catalog.ManifestsAfter(ctx, module.Version{})
}

func (u *Usage) backedUp() time.Time {
	if !u.config.Backup.Writes() {
		return time.Time{}
	}
	return u.config.Backup.Writer.Status(context.Background()).Current
}

func (u *Usage) peers() (peers []usage.Peer) {
	for _, m := range u.config.Members.Others() {
		seen, _ := u.config.Members.Seen(m.ID)
		peers = append(peers, usage.Peer{
			ID:        m.ID,
			Name:      cmp.Or(m.Name, cluster.ShortID(m.ID)),
			Reachable: seen.Healthy,
			Ask: func(ctx context.Context, have usage.Cursor) (usage.Report, error) {
				return PeerUsage.Call(ctx, usagePeer{u.config.Link, m}, have)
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
		return nil, usage.ErrStarting
	}
	return body, err
}

// AnswerPeer handles [PeerUsage].
func (u *Usage) AnswerPeer(r api.Request, have usage.Cursor) (usage.Report, error) {
	report := u.Monitor.Report(r.Context(), have)
	report.Affected = u.config.Exposures.Recent()
	return report, nil
}

// NoteBackup records the time of a backup or a restore drill.
func (u *Usage) NoteBackup(r api.Request, note api.BackupNote) (api.None, error) {
	if point, err := u.config.Replica.Catalog.Point(r.Context()); err != nil || point.Cluster != note.Cluster {
		return api.None{}, cmp.Or(err, artifact.BadRequest("the backup belongs to another cluster"))
	}

	now := time.Now().UTC().Truncate(time.Second)
	if note.Drill {
		u.Monitor.Record(usage.Backups{Drill: now})
	} else {
		u.Monitor.Record(usage.Backups{Backup: now})
	}
	return api.None{}, nil
}

// ScopeOf returns the modules that the figures for a client may include.
func (u *Usage) ScopeOf(r *http.Request) usage.Scope {
	reader, err := u.config.Access.Reader(r)
	if err == nil && (reader.Admin || slices.Contains(reader.Read, "*")) {
		return usage.AllModules
	}
	return usage.PublicModules
}

// figures returns the figures that a client may see. As on /who, clients and refusals need a login.
func (u *Usage) figures(r *http.Request, period usage.Period) usage.Figures {
	const maxRows = 10
	f := u.Monitor.Figures(r.Context(), period, u.ScopeOf(r))

	// As in modmirror list, an admin also sees the names of modules that it may not download.
	reader, err := u.config.Access.Reader(r)
	isAdmin := err == nil && reader.Admin

	modules := f.Modules
	f.Modules = nil
	for _, row := range modules {
		mv := module.Version{Path: row.Module, Version: row.Version}
		if len(f.Modules) < maxRows && (isAdmin || u.config.Mirror.Viewer().Shows(r, mv)) {
			f.Modules = append(f.Modules, row)
		}
	}

	f.Clients = u.config.Ledger.Visible(r, f.Clients, ledger.MostUsed, maxRows)
	f.Refusals = u.config.Ledger.Visible(r, f.Refusals, ledger.Newest, maxRows)
	f.AddAffected(u.config.Exposures.Recent())
	return f
}

// Status returns the figures for the node's status.
func (u *Usage) Status(ctx context.Context, scope usage.Scope) *api.Usage {
	f := u.Monitor.Figures(ctx, usage.Day, scope)
	s := &api.Usage{
		Stored:     f.Stored,
		PublicOnly: scope == usage.PublicModules && len(u.config.Private.Served()) > 0,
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
