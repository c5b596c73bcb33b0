package e2e

import (
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"

	"modmirror/cmd/e2e/harness"
)

// familiesVariable lists the only address families for which a test process may open sockets.
const familiesVariable = "ONLY_ADDRESS_FAMILIES"

func init() {
	names := strings.Fields(os.Getenv(familiesVariable))
	if len(names) == 0 {
		return
	}
	if err := onlyFamilies(names); err != nil {
		panic(err)
	}
	if _, err := net.InterfaceAddrs(); err != nil { // a node asks for them if its internal port listens on all addresses
		panic(err)
	}
}

// onlyFamilies does to this process what systemd's RestrictAddressFamilies does.
func onlyFamilies(names []string) error {
	const load, equal, answer = unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, unix.BPF_RET | unix.BPF_K
	numbers := map[string]uint32{"AF_INET": unix.AF_INET, "AF_INET6": unix.AF_INET6, "AF_UNIX": unix.AF_UNIX, "AF_NETLINK": unix.AF_NETLINK}
	filter := []unix.SockFilter{
		{Code: load, K: 0}, // the number of the system call
		{Code: equal, K: unix.SYS_SOCKET, Jt: 1},
		{Code: answer, K: unix.SECCOMP_RET_ALLOW},
		{Code: load, K: 16}, // its first argument
	}
	for _, name := range names {
		filter = append(filter, unix.SockFilter{Code: equal, K: numbers[name], Jf: 1}, unix.SockFilter{Code: answer, K: unix.SECCOMP_RET_ALLOW})
	}
	filter = append(filter, unix.SockFilter{Code: answer, K: unix.SECCOMP_RET_ERRNO | uint32(unix.EAFNOSUPPORT)})
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return err
	}
	_, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, unix.SECCOMP_FILTER_FLAG_TSYNC, uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		return errno
	}
	return nil
}

// A node starts and serves with the address families that the systemd unit allows.
func TestUnitAddressFamilies(t *testing.T) {
	s := harness.NewSite(t)
	s.AddTestModules()
	p, err := harness.StartProcess(s.Bin, s.Dir, filepath.Join(s.Dir, "mirror.log"), append(s.Env(), familiesVariable+"="+harness.UnitValue(t, "RestrictAddressFamilies")), s.Flags())
	if err != nil {
		t.Fatal(err)
	}
	defer p.Kill()
	if code, body, err := harness.Fetch(p.URL + "/example.com/hello/@v/v1.0.0.zip"); err != nil || code != 200 {
		t.Errorf("a new version: %d %s %v", code, body, err)
	}
}
