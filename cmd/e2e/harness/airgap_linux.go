package harness

import (
	"log"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

const airGapVariable = "TEST_AIR_GAP"

// CrossAirGap runs the current test again, in a network namespace that has only a loopback
// interface. The directory medium stands in for the disk that is carried across the air gap. The
// second run obtains it from [BehindAirGap].
func CrossAirGap(t *testing.T, medium string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$", "-test.v", "-test.timeout=20m")
	cmd.Env = append(os.Environ(), airGapVariable+"="+medium)
	isolate(cmd)

	out, err := cmd.CombinedOutput()
	if err != nil || !HasLine(string(out), "--- PASS: "+t.Name()) {
		t.Fatalf("in a network namespace, which needs root or user namespaces: %v\n%s", err, out)
	}
	t.Logf("in the network namespace:\n%s", out)
}

// isolate gives a command a network namespace of its own.
func isolate(cmd *exec.Cmd) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET, Pdeathsig: syscall.SIGKILL}
	if os.Getuid() != 0 {
		cmd.SysProcAttr.Cloneflags |= syscall.CLONE_NEWUSER
		cmd.SysProcAttr.UidMappings = []syscall.SysProcIDMap{{HostID: os.Getuid(), Size: 1}}
		cmd.SysProcAttr.GidMappings = []syscall.SysProcIDMap{{HostID: os.Getgid(), Size: 1}}
	}
}

// CloseNetwork runs all tests of a package in a network namespace that has only a loopback
// interface. TestMain calls it before [Main], and it returns only inside the namespace.
func CloseNetwork() {
	const variable = "TEST_CLOSED_NETWORK"
	if filepath.Base(os.Args[0]) == "modmirror" { // a test has started this process
		return
	}
	if os.Getenv(variable) != "" {
		if err := enableLoopback(); err != nil {
			log.Fatal(err)
		}
		return
	}

	cmd := exec.Command(os.Args[0], os.Args[1:]...)
	cmd.Env = append(os.Environ(), variable+"=1")
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	isolate(cmd)
	if err := cmd.Run(); cmd.ProcessState == nil {
		log.Fatalf("these tests run in a network namespace, which needs root or user namespaces: %v", err)
	}
	os.Exit(cmd.ProcessState.ExitCode())
}

// BehindAirGap returns the directory that was passed to [CrossAirGap], or "" if the test is not
// running inside the isolated namespace.
func BehindAirGap(t *testing.T) (medium string) {
	t.Helper()
	if medium = os.Getenv(airGapVariable); medium == "" {
		return ""
	}

	if err := enableLoopback(); err != nil {
		t.Fatal(err)
	}

	all, err := net.Interfaces()
	if err != nil {
		t.Fatal(err)
	}
	for _, i := range all {
		if i.Flags&net.FlagUp != 0 && i.Flags&net.FlagLoopback == 0 {
			t.Fatalf("the namespace has the interface %s", i.Name)
		}
	}
	return medium
}

func enableLoopback() error {
	socket, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM, 0)
	if err != nil {
		return err
	}
	defer unix.Close(socket)

	request, err := unix.NewIfreq("lo")
	if err != nil {
		return err
	}
	request.SetUint16(unix.IFF_UP)
	return unix.IoctlIfreq(socket, unix.SIOCSIFFLAGS, request)
}
