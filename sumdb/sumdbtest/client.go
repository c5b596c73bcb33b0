package sumdbtest

import (
	"bytes"
	"io/fs"
	"sync"
	"testing"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb"
)

// Client is the environment of x/mod's client, which the go command uses. It implements
// [sumdb.ClientOps] in memory. A test may use Head and Cache while no lookup runs.
type Client struct {
	T   testing.TB                        // if not nil, it fails when the client detects a fork
	Key string                            // the verifier key of the database
	Get func(path string) ([]byte, error) // requests "/lookup/…" or "/tile/…"; calls may be concurrent

	mu    sync.Mutex        // guards the fields below
	Head  []byte            // the newest signed tree head that the client has seen
	Cache map[string][]byte // records and tiles by file name; if nil, the client caches nothing
}

// Lookup simulates one run of the go command, and returns the verified go.sum lines of m.
func (c *Client) Lookup(m module.Version) ([]string, error) {
	run := sumdb.NewClient(c)
	zip, err := run.Lookup(m.Path, m.Version)
	if err != nil {
		return nil, err
	}

	mod, err := run.Lookup(m.Path, m.Version+"/go.mod")
	return append(zip, mod...), err
}

// ReadRemote calls Get.
func (c *Client) ReadRemote(path string) ([]byte, error) { return c.Get(path) }

// ReadConfig returns the key or the head.
func (c *Client) ReadConfig(file string) ([]byte, error) {
	if file == "key" {
		return []byte(c.Key), nil
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	return bytes.Clone(c.Head), nil
}

// WriteConfig replaces the head, if it still equals old.
func (c *Client) WriteConfig(_ string, old, head []byte) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !bytes.Equal(c.Head, old) {
		return sumdb.ErrWriteConflict
	}
	c.Head = bytes.Clone(head)
	return nil
}

// ReadCache returns a file from the cache.
func (c *Client) ReadCache(file string) ([]byte, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if data, ok := c.Cache[file]; ok {
		return data, nil
	}
	return nil, fs.ErrNotExist
}

// WriteCache adds a file to the cache, if the client has one.
func (c *Client) WriteCache(file string, data []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.Cache != nil {
		c.Cache[file] = bytes.Clone(data)
	}
}

// Log discards the message.
func (c *Client) Log(string) {}

// SecurityError fails the test. The lookup returns an error too.
func (c *Client) SecurityError(msg string) {
	if c.T != nil {
		c.T.Error(msg)
	}
}
