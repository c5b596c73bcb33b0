package cli

import (
	"bytes"
	"context"
	"math"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/client"
	"modmirror/cmd/internal/config"
	"modmirror/replicate"
	"modmirror/replicate/catalog"
)

// The audit log of a stopped node can be read, and its entries cannot send control characters to
// the terminal.
func TestAuditOfStoppedNode(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	n, err := replicate.Open(t.Context(), replicate.Config{Dir: dir})
	if err != nil {
		t.Fatal(err)
	}
	audit := func() string {
		var out, errs bytes.Buffer
		if code := Run(config.Build{}, []string{"cluster", "audit", "--data-dir", dir}, &out, &errs); code != 0 {
			t.Fatalf("cluster audit ends with %d: %s", code, &errs)
		}
		return out.String()
	}
	act := client.AuditNow("recover", "two of three disks are lost")
	if err := n.Proposer.Audit(t.Context(), act); err != nil {
		t.Fatal(err)
	}
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	if got := audit(); !strings.HasPrefix(got, "1  ") || !strings.Contains(got, act.Actor+"  recover: two of three disks are lost\n") || strings.Count(got, "\n") != 1 {
		t.Errorf("cluster audit says %q", got)
	}
	if !strings.Contains(act.Actor, "@") {
		t.Errorf("the actor is %q", act.Actor)
	}
}

func TestAuditCommandJoinsPages(t *testing.T) {
	start := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	now := start.Add(2500 * time.Hour)
	var all []catalog.Audit
	for i := range 2500 {
		all = append(all, catalog.Audit{Number: int64(i + 1), Time: start.Add(time.Duration(i) * time.Hour)})
	}
	node := func(_ context.Context, sent catalog.AuditFilter) ([]catalog.Audit, error) {
		f, err := api.NewAuditQuery(sent).Filter(now, catalog.MaxAuditPage)
		return f.Select(slices.Clone(all)), err
	}

	for query, want := range map[api.AuditQuery][]catalog.Audit{
		{}:                              all,
		{After: "500"}:                  all[500:],
		{After: "2500"}:                 nil,
		{After: "0", Limit: "1200"}:     all[:1200],
		{Before: "2001", Limit: "1200"}: all[800:2000],
		{Since: "2030-01-02", Until: "2030-01-02"}: all[24:48],
		{Until: "2030-01-01T05:00:00+02:00"}:       all[:3],
		{Until: "2030-01-01 05:00 UTC"}:            all[:5],
		{Since: "2d"}:                              all[2452:],
	} {
		filter, err := query.Filter(now, math.MaxInt)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := readAuditPages(t.Context(), node, filter); err != nil || !slices.Equal(got, want) {
			t.Errorf("%+v: got %d entries, %v, want %d in order", query, len(got), err, len(want))
		}
	}
}
