package server

import (
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/config"
	"modmirror/sumdb/sumdbtest"
)

// A fault of the disk stops the catalog and the store of blobs, and with them the node.
func TestCatalogFaultStopsTheStore(t *testing.T) {
	c := config.Node{DataDir: t.TempDir(), Offline: true, SumDB: []string{sumdbtest.New(harness.DatabaseName).Key()}, ListTTL: time.Minute, NotFoundTTL: time.Second}
	n, err := Open(t.Context(), c, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	if err := n.ready(t.Context(), forWrites); err != nil {
		t.Fatal(err)
	}
	_ = n.health.Fail(errors.New("input/output error"))
	if st, err := n.replica.Status(t.Context()); err != nil || !strings.Contains(st.Fault, "input/output error") {
		t.Errorf("the status of the catalog: %+v, %v", st, err)
	}
	for part, err := range map[string]error{"store": n.storage.store.Err(), "tiles": n.storage.tiles[0].Err()} {
		if err == nil {
			t.Errorf("the %s go on writing", part)
		}
	}
	if err := n.ready(t.Context(), forWrites); err == nil || !strings.Contains(err.Error(), "input/output error") {
		t.Errorf("ready to write: %v", err)
	}
	if err := n.ready(t.Context(), forReads); err != nil {
		t.Errorf("ready to read: %v", err)
	}
	if n.health.Err() == nil {
		t.Error("the node does not know of the fault")
	}
}
