package login

import (
	"errors"
	"os"
	"strings"
	"syscall"
	"testing"
)

// A limit on the size of files stands in for the full disk. A part of the new entry still fits.
func TestFullDiskLeavesNetrcIntact(t *testing.T) {
	_, file := newNetrcLaptop(t)
	before := otherEntry + strings.Repeat("#", 1<<20) // large, so that the limit spares the test's own log
	mustWrite(t, file, before)

	var usual syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_FSIZE, &usual); err != nil {
		t.Fatal(err)
	}
	setLimit := func(bytes uint64) {
		if err := syscall.Setrlimit(syscall.RLIMIT_FSIZE, &syscall.Rlimit{Cur: bytes, Max: usual.Max}); err != nil {
			t.Fatal(err)
		}
	}

	setLimit(uint64(len(before)) + 10)
	err := new(State).setNetrc(&Login{Token: "new"}, netrcPlan{file: file, machines: []string{mirrorHost}})
	setLimit(usual.Cur)

	if isIntact := mustRead(t, file) == before; !errors.Is(err, syscall.EFBIG) || !isIntact {
		t.Errorf("setNetrc = %v, and the file is intact: %v; want EFBIG and true", err, isIntact)
	}
}

func TestLoginUnderSudoKeepsTheOwners(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}

	m, netrc := newNetrcLaptop(t)
	s := new(State)
	mustLogIn(t, m, s, &Login{URL: mirrorURL, Token: "mmt_old", Netrc: true})
	inHome(t, "chown -R 1234 .")
	mustLogIn(t, m, s, &Login{URL: mirrorURL, Token: "mmt_new", Netrc: true})

	if got := inHome(t, "find "+netrc+" modmirror -user 0"); got != "" {
		t.Errorf("root has taken over %s", got)
	}
}
