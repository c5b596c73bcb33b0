package cluster

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"net/http"
	"time"

	"modmirror/mirror/base/printable"
	"modmirror/mirror/base/report/requests"
	"modmirror/mirror/base/report/trace"
	"modmirror/replicate/peer"
)

// observe runs work for a node that has chosen this one as an owner, and keeps and logs its steps. The
// response does not carry them: the commit often ends the request before that is sent. path is the
// URL path with which a client would request the same.
func observe[T any](s *server, r *http.Request, q request, path string, work func(context.Context) (T, error)) (T, error) {
	const maxPath, maxAddress, maxError = 512, 64, 2 << 10
	start, origin := time.Now(), trace.ReadOrigin(r.Header)
	path, asker := printable.Truncate(path, maxPath), cmp.Or(peer.From(r).Name, ShortID(peer.From(r).Node))
	t := s.requests.Begin(origin, requests.Arrival{
		Start:   start,
		Address: printable.Truncate(r.URL.Query().Get("client"), maxAddress),
		For:     asker,
		Path:    path,
	})
	defer t.Discard() // in case of a panic

	v, err := work(trace.With(r.Context(), &t.Trace))

	var result requests.Result
	if err != nil && r.Context().Err() == nil {
		result = requests.Result{Failed: !errors.Is(err, fs.ErrNotExist), Err: printable.Truncate(err.Error(), maxError)}
	}
	t.End(path, result)

	if took := time.Since(start); took > requests.VerySlow {
		if q.Private {
			path = requests.HiddenPath
		}
		attrs := []slog.Attr{
			slog.String("id", origin.ID), slog.String("node", asker), slog.String("path", path), slog.Duration("took", took),
		}
		attrs = append(attrs, requests.LogAttrs(t.Steps(time.Now()))...)
		s.log.LogAttrs(r.Context(), slog.LevelInfo, "request of a node", attrs...)
	}
	return v, err
}
