package usage

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	"modmirror/mirror/base/bounded"
	"modmirror/mirror/base/disk"
)

// FileName is the name of [Config.File] in a data directory.
const FileName = "usage.json"

const (
	fileFormat  = 1
	maxFile     = 1_000_000 // bytes
	saveTimeout = 2 * time.Second
)

// saved is the content of [Config.File]. It names no module and no client.
type saved struct {
	Format  int     `json:"format"`
	History History `json:"history"`
	Backups Backups `json:"backups"`
	// BucketIsTrue is false in the files of releases that took each election for a backup.
	BucketIsTrue bool `json:"bucketIsTrue"`
	// Running is when the file was saved, or zero if the node saved it as it stopped.
	Running time.Time `json:"running,omitzero"`
}

func (m *Monitor) load() error {
	f, err := os.Open(m.config.File)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer f.Close()

	b, err := bounded.ReadAll(f, maxFile)
	if err != nil {
		return err
	}
	var s saved
	if err := json.Unmarshal(b, &s); err != nil {
		return err
	}
	if s.Format != fileFormat {
		return fmt.Errorf("its format is %d, want %d", s.Format, fileFormat)
	}

	m.own.History.update(s.History, time.Time{})
	m.own.Backups = s.Backups
	if !s.BucketIsTrue {
		m.own.Backups.Bucket = time.Time{}
	}

	if !s.Running.IsZero() {
		// The node crashed before its next save. The steps between these two have no points.
		lost := min(time.Since(s.Running), saveEvery)
		m.own.History.Add(Point{At: s.Running, Crashed: true})
		m.own.History.Add(Point{At: s.Running.Add(lost), Crashed: true})
	}
	return nil
}

// save writes the file. It gives up after saveTimeout, so that a hanging disk cannot keep the node
// from stopping.
func (m *Monitor) save() error {
	if err := m.config.CheckSpace(maxFile); err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(context.Background(), saveTimeout)
	defer cancel()
	if !m.saving.Acquire(ctx) {
		return ctx.Err()
	}

	m.mu.Lock()
	s := saved{Format: fileFormat, History: History{}, Backups: m.own.Backups, BucketIsTrue: true}
	s.History.update(m.own.History, time.Time{})
	if !m.stopped {
		s.Running = time.Now().UTC().Truncate(time.Second)
	}
	m.mu.Unlock()

	result := make(chan error, 1)
	go func() {
		defer m.saving.Release()
		result <- disk.ReplaceJSON(m.config.File, s)
	}()

	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// saveOrLog logs at the debug level, because a full or failing disk is a problem of its own.
func (m *Monitor) saveOrLog() {
	if err := m.save(); err != nil {
		m.config.Log.Debug("cannot save the history of the dashboard", "err", err)
	}
}

// Record notes a successful backup or drill.
func (m *Monitor) Record(b Backups) {
	m.mu.Lock()
	m.own.Backups.update(b)
	m.mu.Unlock()
	m.saveOrLog()
}

// Backups returns the last successes that this node knows of, without asking its peers.
func (m *Monitor) Backups() Backups {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.own.Backups
}
