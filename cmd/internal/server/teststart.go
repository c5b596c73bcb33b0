package server

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"

	"modmirror/cmd/internal/config"
	"modmirror/replicate/peer"
)

// ErrUntested matches the errors of [TestStart] that say nothing about the settings, as when the
// temporary directory is read-only.
var ErrUntested = errors.New("a start with these settings was not tested")

// TestStart opens and closes a temporary node with the settings c, and returns the error that would
// stop [Serve], such as a missing credential. The node has an empty directory, no peers, no bucket
// and no background work, so it neither needs nor disturbs a running mirror and its sources. It
// leaves no file behind. [TestAddresses] and [TestDataDir] cover the rest of a start.
func TestStart(ctx context.Context, c config.Node) (err error) {
	if err := testAccessLog(c.AccessLog.File, c.DataDir); err != nil {
		return accessLogError(err)
	}

	if c.DataDir, err = os.MkdirTemp("", "modmirror-check-"); err != nil {
		return fmt.Errorf("%w: %v", ErrUntested, err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(c.DataDir)) }()

	err = openIsolated(ctx, c)
	ranOutOfTime := errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled)
	if ranOutOfTime || errors.Is(err, syscall.ENOSPC) {
		return fmt.Errorf("%w: %v", ErrUntested, err)
	}
	return err
}

func openIsolated(ctx context.Context, c config.Node) (err error) {
	log := slog.New(slog.DiscardHandler)
	if _, err := openStores(newNode(c, log)); err != nil {
		return err
	}

	n := newNode(isolated(c), log)
	defer func() { err = errors.Join(err, n.Close()) }()
	if _, err := openCertificate(n); err != nil {
		return err
	}
	if err := n.openParts(ctx); err != nil {
		return err
	}
	return n.openRoutes()
}

// isolated returns the settings c for a node without peers, bucket, advisory feed and access log.
func isolated(c config.Node) config.Node {
	if c.Bucket.URL != "" {
		c.Bucket = config.Bucket{}
	}

	c.Ledger.VulnDB = ""
	c.AccessLog.File = ""
	c.Cluster.Join, c.Cluster.Expect, c.Cluster.Role = nil, 0, "voter"
	c.Cluster.PeerListen, c.Cluster.Advertise = "localhost:0", ""
	return c
}

// testAccessLog returns the error with which a start would fail to open the access log. It does not
// create the file, which would belong to this user, and not to the node's.
func testAccessLog(file, dataDir string) error {
	if file == "" || file == "-" {
		return nil
	}

	info, err := os.Stat(file)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		dir := filepath.Dir(file)
		if _, err := os.Stat(dir); err != nil && dir == filepath.Clean(dataDir) {
			return nil // a start creates the directory first
		}
		return testCreate(dir, file)
	case err != nil:
		return err
	case info.Mode()&fs.ModeNamedPipe != 0:
		return nil // closing a pipe would end its reader's input
	}

	f, err := os.OpenFile(file, os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	return f.Close()
}

// TestDataDir returns an error if a start could neither create dir nor write to it.
func TestDataDir(dir string) error {
	existing := filepath.Clean(dir)
	for existing != filepath.Dir(existing) {
		if _, err := os.Lstat(existing); !errors.Is(err, fs.ErrNotExist) {
			break
		}
		existing = filepath.Dir(existing)
	}

	if err := testCreate(existing, dir); err != nil {
		return config.Errorf("--data-dir: %v", err)
	}
	return nil
}

// testCreate creates and deletes a file in dir. An error names target in place of that file.
func testCreate(dir, target string) error {
	f, err := os.CreateTemp(dir, ".modmirror-check-")
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
		pathErr.Path = target
	}
	if err != nil {
		return err
	}
	return errors.Join(f.Close(), os.Remove(f.Name()))
}

// TestAddresses is like [TestPorts], and also tests whether the node would find the address to
// advertise. That needs the network of the node's own machine.
func TestAddresses(ctx context.Context, c config.Node, held ...string) error {
	if err := TestPorts(ctx, c, held...); err != nil {
		return err
	}
	if c.Cluster.Advertise != "" {
		return nil
	}

	if _, err := peer.AddressOf(ctx, c.PeerAddress(), c.Cluster.Join); err != nil {
		return config.Errorf("--peer-listen %s: %v; set --advertise host:port", c.PeerAddress(), err)
	}
	return nil
}

// TestPorts returns an error if a node with the settings c could not open its two ports on this
// machine. held has the addresses of the node that it would replace, whose ports are free by then.
func TestPorts(ctx context.Context, c config.Node, held ...string) error {
	isHeld := func(port string) bool {
		return slices.ContainsFunc(held, func(address string) bool {
			_, other, err := net.SplitHostPort(address)
			return err == nil && portNumber(ctx, other) == portNumber(ctx, port)
		})
	}
	if err := testListen(ctx, "--listen", c.Listen, isHeld); err != nil {
		return err
	}

	if !c.Cluster.Clustered() { // such a node takes any free port
		return nil
	}
	return testListen(ctx, "--peer-listen", c.PeerAddress(), isHeld)
}

// portNumber returns the number of a port, which may have a name, as in ":https".
func portNumber(ctx context.Context, port string) string {
	number, err := net.DefaultResolver.LookupPort(ctx, "tcp", port)
	if err != nil {
		return port // testListen reports it
	}
	return strconv.Itoa(number)
}

func testListen(ctx context.Context, flag, address string, isHeld func(port string) bool) error {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return config.Errorf("%s: %v", flag, err)
	}
	if isHeld(port) {
		port = "0" // only the host can be wrong
	}

	ln, err := new(net.ListenConfig).Listen(ctx, "tcp", net.JoinHostPort(host, port))
	if errors.Is(err, syscall.EADDRINUSE) {
		return config.Errorf("%s %s: another process uses this address; stop it or choose another one", flag, address)
	}
	if opErr, ok := errors.AsType[*net.OpError](err); ok {
		err = opErr.Err // without the address, whose port may be 0
	}
	if err != nil {
		return config.Errorf("%s %s: %v", flag, address, err)
	}
	return ln.Close()
}
