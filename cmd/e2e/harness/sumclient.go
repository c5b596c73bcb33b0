package harness

import (
	"net/http"
	"os"
	"slices"
	"sync"
	"testing"

	"golang.org/x/mod/sumdb"
)

// Robin implements the transport for x/mod's checksum database client, which the go command uses.
// It distributes requests over the nodes round-robin.
type Robin struct {
	SumConfig
	T    *testing.T
	Base []string // URLs of the nodes
	mu   sync.Mutex
	Turn int // counts requests, and thereby selects the next node; guarded by mu
}

// SumConfig holds a checksum database client's configuration in memory.
type SumConfig struct {
	key  string // verifier key of the database
	mu   sync.Mutex
	head map[string][]byte // latest tree heads by file name; guarded by mu
}

// NewSumConfig returns an empty configuration for the database with this verifier key.
func NewSumConfig(key string) SumConfig { return SumConfig{key: key, head: map[string][]byte{}} }

// ReadConfig returns the key or the latest tree head.
func (c *SumConfig) ReadConfig(file string) ([]byte, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if file == "key" {
		return []byte(c.key), nil
	}
	return c.head[file], nil
}

// WriteConfig replaces the stored tree head, provided that it still equals the old value.
func (c *SumConfig) WriteConfig(file string, old, new []byte) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if string(c.head[file]) != string(old) {
		return sumdb.ErrWriteConflict
	}
	c.head[file] = slices.Clone(new)
	return nil
}

// ReadRemote requests path from the next node.
func (r *Robin) ReadRemote(path string) ([]byte, error) {
	r.mu.Lock()
	r.Turn++
	url := r.Base[r.Turn%len(r.Base)]
	r.mu.Unlock()
	return BodyOf(http.DefaultClient, url+"/sumdb/"+DatabaseName+path)
}

// ReadCache always reports a cache miss, so that every lookup reaches a node.
func (r *Robin) ReadCache(string) ([]byte, error) { return nil, os.ErrNotExist }

// WriteCache discards the data.
func (r *Robin) WriteCache(string, []byte) {}

// Log discards the message.
func (r *Robin) Log(msg string) {}

// SecurityError fails the test.
func (r *Robin) SecurityError(msg string) { r.T.Error(msg) }
