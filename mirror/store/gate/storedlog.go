package gate

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/report/trace"
)

// importLogInterval is the minimum time between two log lines about imports.
const importLogInterval = 10 * time.Second

// logCommitted logs a version when its zip is committed. An info or go.mod alone gets no line,
// because the go command also requests them for the many versions that it does not build.
func (in *intake) logCommitted(ctx context.Context, published artifact.Manifest) {
	if published.Ref(in.kind) != in.ref {
		return // another node committed its copy first
	}

	switch reporter := in.gate.config.Reporter; {
	case in.source == importSource:
		size := in.ref.Size
		for _, sibling := range in.siblings {
			size += sibling.ref.Size
		}
		reporter.countImport(size)
	case in.kind == artifact.Zip:
		reporter.logStored(ctx, published, in.options)
	}
}

func (r *Reporter) logStored(ctx context.Context, man artifact.Manifest, o Options) {
	level := slog.LevelInfo
	if o.IsFollowing {
		level = slog.LevelDebug
	}

	if !man.Record.IsOwn() {
		r.Log.Log(ctx, level, "stored", "module", man.Module.Path, "version", man.Module.Version,
			"size", disk.Size(man.Zip.Size), "verified_by", man.Record.Database, "id", trace.ID(ctx))
		return
	}

	// The version and the size could identify a private module, too.
	var attrs []any
	if r.Log.Enabled(ctx, slog.LevelDebug) {
		attrs = []any{"module", man.Module.Path, "version", man.Module.Version, "size", disk.Size(man.Zip.Size)}
	}
	r.Log.Log(ctx, level, "stored a private version", append(attrs, "id", trace.ID(ctx))...)
}

// importTotals counts the imported versions that are not in the log yet. A node does not know when
// an import ends, so a timer writes the summary.
type importTotals struct {
	mu       sync.Mutex // guards all fields
	versions int
	bytes    int64
	timer    *time.Timer // runs while versions > 0
}

func (r *Reporter) countImport(size int64) {
	totals := &r.imports
	totals.mu.Lock()
	defer totals.mu.Unlock()

	if totals.versions == 0 {
		totals.timer = time.AfterFunc(importLogInterval, r.Flush)
	}
	totals.versions++
	totals.bytes += size
}

// Flush logs the summary of the versions that were imported since the last summary, if any.
func (r *Reporter) Flush() {
	totals := &r.imports
	totals.mu.Lock()
	defer totals.mu.Unlock()

	if totals.versions == 0 {
		return
	}

	totals.timer.Stop()
	r.Log.Info("imported", "versions", totals.versions, "size", disk.Size(totals.bytes))
	totals.versions, totals.bytes = 0, 0
}
