package wannet

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// netnsDir is where the ip tool keeps named namespaces. namespacePrefix marks the namespaces that
// this package has created.
const (
	netnsDir        = "/run/netns"
	namespacePrefix = "mmwan-"
)

// removeLeftovers removes the namespaces of processes that no longer exist.
func removeLeftovers() error {
	dir, err := os.Open(netnsDir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer dir.Close()

	// Take a lock, so that two test processes do not remove the same namespace. It needs a separate
	// file, because the ip tool already locks netnsDir.
	lock, err := os.OpenFile("/run/"+namespacePrefix+"lock", os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return err
	}
	defer lock.Close()
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil {
		return err
	}

	all, err := dir.ReadDir(0)
	if err != nil {
		return err
	}
	for _, e := range all {
		rest, ours := strings.CutPrefix(e.Name(), namespacePrefix)
		owner, _, _ := strings.Cut(rest, "-")
		pid, err := strconv.Atoi(owner)
		if !ours || err != nil || pid <= 0 {
			continue
		}
		if ownerGone := errors.Is(syscall.Kill(pid, 0), syscall.ESRCH); !ownerGone {
			continue
		}
		if err := removeNamespace(e.Name()); err != nil {
			return err
		}
	}
	return nil
}

// removeNamespace kills the processes in a namespace, waits until they are gone, and removes the
// namespace.
func removeNamespace(name string) error {
	deadline := time.Now().Add(10 * time.Second)
	for {
		pids, err := processesIn(name)
		if err != nil {
			return err
		}
		if len(pids) == 0 {
			return runIP("netns", "del", name)
		}
		if time.Now().After(deadline) {
			return errors.New("processes in the network namespace " + name + " do not end")
		}

		for _, pid := range pids {
			_ = syscall.Kill(pid, syscall.SIGKILL) // the process may already have exited
		}
		time.Sleep(5 * time.Millisecond)
	}
}

// processesIn returns the pids of the processes in a namespace. It excludes the current process,
// whose threads enter the namespace only briefly.
func processesIn(name string) (pids []int, err error) {
	if _, err := os.Stat(netnsDir + "/" + name); err != nil {
		return nil, err
	}
	out, err := exec.Command("ip", "netns", "pids", name).Output()
	if err != nil {
		return nil, err
	}

	for _, f := range strings.Fields(string(out)) {
		if pid, err := strconv.Atoi(f); err == nil && pid != os.Getpid() {
			pids = append(pids, pid)
		}
	}
	return pids, nil
}
