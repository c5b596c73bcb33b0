package doctor

import (
	"context"
	"errors"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"time"

	"modmirror/cmd/internal/client"
	"modmirror/mirror/base/credential"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/expiry"
)

// checkDisk runs checkDataDir with a timeout. A system call on a hung file system cannot be
// canceled, so the check runs in a goroutine that is abandoned if it takes too long.
func (c *checker) checkDisk(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()

	probe := checker{Config: c.Config}
	done := make(chan struct{})
	go func() {
		defer close(done)
		probe.checkDataDir()
	}()

	select {
	case <-done:
		c.merge(&probe)
	case <-ctx.Done():
		c.add(Fail, "disk", "check the disk and the kernel log (dmesg)",
			"%s did not respond within %v", c.Node.DataDir, c.Timeout)
	}
}

// checkDataDir checks the write speed, file system type and free space of the data directory. If
// the directory does not exist yet, its nearest existing ancestor is checked instead.
func (c *checker) checkDataDir() {
	dir := c.Node.DataDir
	note := ""
	for {
		if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) || dir == filepath.Dir(dir) {
			break
		}
		dir = filepath.Dir(dir)
		note = " (not created yet)"
	}

	const spaceAdvice = "enlarge the disk or free space; see docs/storage.md#the-disk-is-low-or-full"
	took, err := timeWrite(dir)
	switch {
	case disk.IsFull(err):
		c.add(Fail, "disk", spaceAdvice, "%s is full", c.Node.DataDir)
		return
	case err != nil:
		c.add(Fail, "disk", "run doctor as root or as the node's user; check --data-dir, its owner and its mount",
			"cannot write to %s: %v", c.Node.DataDir, err)
		return
	case took > disk.SlowWrite:
		c.add(Warn, "disk", "use a faster disk; every new version waits for fsync",
			"%s: fsync took %v", c.Node.DataDir, took)
	default:
		c.ok("disk", "%s%s is writable, fsync took %v", c.Node.DataDir, note, took)
	}

	if name := unsuitableFileSystem(dir); name != "" {
		c.add(Warn, "disk", "put --data-dir on a persistent local disk (ext4, xfs)", "%s is on %s", c.Node.DataDir, name)
	}

	usage, known := disk.ReadUsage(dir)
	if !known {
		return
	}

	minBytes, minFiles := c.Node.LowDisk.Of(usage)
	switch {
	case usage.Free < minBytes:
		c.add(Warn, "disk", spaceAdvice, "only %s free, less than --low-disk %s",
			disk.Size(int64(usage.Free)), &c.Node.LowDisk)
	case usage.FreeFiles < minFiles:
		c.add(Warn, "disk", spaceAdvice, "only %d of %d inodes free", usage.FreeFiles, usage.Files)
	default:
		c.ok("disk", "%s of %s free", disk.Size(int64(usage.Free)), disk.Size(int64(usage.Total)))
	}
}

// timeWrite measures how long it takes to write and fsync a temporary file in dir. If a crash
// leaves the file behind, the node removes it at its next start.
func timeWrite(dir string) (time.Duration, error) {
	f, err := os.CreateTemp(dir, "doctor"+disk.TempMark)
	if err != nil {
		return 0, err
	}

	start := time.Now()
	_, err = f.Write(make([]byte, 4096))
	err = errors.Join(err, f.Sync())
	took := time.Since(start).Round(10 * time.Microsecond)
	return took, errors.Join(err, f.Close(), os.Remove(f.Name()))
}

// checkNode checks the node's certificates. It then checks that a running node is ready, or that a
// stopped node's ports are free.
func (c *checker) checkNode(ctx context.Context) {
	c.addUnreadableFiles()
	c.checkCertificate("--listen-cert", c.Node.ListenCert, c.Node.ListenKey)
	c.checkCertificate("--peer-cert", c.Node.Cluster.TLS.Cert, c.Node.Cluster.TLS.Key)

	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	if c.Running != nil {
		if _, err := client.ServerOf(*c.Running).Get(ctx, "/readyz"); err != nil {
			c.add(Fail, "node", "see modmirror status and the node's log", "running, but not ready: %v", err)
		} else {
			c.ok("node", "ready at %s", c.Running.Server)
		}
		return
	}

	for flag, addr := range map[string]string{"--listen": c.Node.Listen, "--peer-listen": c.Node.Cluster.PeerListen} {
		ln, err := new(net.ListenConfig).Listen(ctx, "tcp", addr)
		if err != nil {
			c.add(Fail, "node", "free the address or change "+flag+"; if a mirror uses it, give doctor that mirror's settings",
				"%v", err)
			continue
		}
		defer ln.Close()
		c.ok("node", "not running; %s %s is free", flag, addr)
	}
}

// addUnreadableFiles records a failure for each file that the node's user cannot read. The other
// checks do not notice the problem if doctor runs as root, because root can read every file.
func (c *checker) addUnreadableFiles() {
	for _, file := range c.Unreadable {
		c.add(Fail, "node", file.Advice, "%s", file.Problem)
	}
}

func (c *checker) checkCertificate(flag, certFile, keyFile string) {
	if certFile == "" {
		return
	}

	pair, err := credential.LoadKeyPair(certFile, keyFile)
	if err != nil {
		c.add(Fail, "tls", "provide a PEM certificate and its key, readable for the node's user",
			"%s %s: %v", flag, certFile, err)
		return
	}

	const renew = "renew the certificate; the node reloads it automatically"
	from, until := pair.Leaf.NotBefore, pair.Leaf.NotAfter
	now := time.Now()
	warning := expiry.OfCertificate(pair.Leaf, expiry.Inspected).Warning(certFile, now)

	switch {
	case now.Before(from):
		c.add(Fail, "tls", "check this machine's clock",
			"%s is not valid before %s", certFile, from.Format(time.RFC3339))
	case now.After(until):
		c.add(Fail, "tls", renew, "%s", warning)
	case warning != "":
		c.add(Warn, "tls", renew, "%s", warning)
	default:
		c.ok("tls", "%s is valid until %s", certFile, until.Format(time.DateOnly))
	}
}
