//go:build clients && linux

package clients

import (
	"strings"
	"testing"
)

// lfsFiles adds each kind of file that git-lfs replaces, and each that it leaves alone.
const lfsFiles = `git lfs install
	printf '*.bin filter=lfs -text\nexample.bin -filter\n*.csv filter=lfs text eol=crlf\n' >.gitattributes
	head -c 300000 /dev/urandom >weights.bin; mkdir data; cp weights.bin 'data/the same.bin'; : >empty.bin
	echo '*.dat filter=lfs -text' >data/.gitattributes; echo table >data/table.dat; printf 'a\nb\n' >rates.csv
	git lfs pointer --file weights.bin | tee pointer.txt >example.bin`

// testLFS compares the mirror with a go command that has git-lfs.
func (s *giteaSite) testLFS(t *testing.T) {
	sum := func(m *machine, settings string) string {
		out := m.mustRun(`cd "$(mktemp -d)"; GOMODCACHE=$(mktemp -d) ` + settings + ` go mod download -json ` +
			privateLib + "@" + s.tip)
		return mustFind(t, `"Sum": "(.*?)"`, out)
	}
	const direct = "GOPRIVATE=" + privateHost

	s.author.mustRun(lfsFiles)
	s.release(payroll)
	withContent := sum(s.author, direct)
	withPointers := sum(s.author, direct+" GIT_CONFIG_GLOBAL=/dev/null GIT_CONFIG_NOSYSTEM=1") // as without git-lfs
	if withContent == withPointers {
		t.Fatal("git-lfs changes nothing")
	}

	s.WantContains(s.runner.mustRun(privateCheck+s.Dir+"/modmirror.yaml"), withPointers, "`lfs: pointers`")
	if got := sum(s.runner, ""); got != withContent {
		t.Errorf("the mirror has %s, want %s as with git-lfs", got, withContent)
	}

	// The commit arrives before its object.
	remote := "https://" + privateHost + "/" + payroll + ".git"
	s.author.mustRun("echo late >late.bin; git add .; git commit -qm late; git push -q --no-verify " + remote + " main")
	commit := strings.TrimSpace(s.author.mustRun("git rev-parse HEAD"))
	if out, err := s.get(commit); err == nil || !strings.Contains(out, "Git LFS") {
		t.Errorf("go get without the object: %v, want a failure that names Git LFS:\n%s", err, out)
	}

	s.author.mustRun("git lfs push --all " + remote + " main")
	s.wantVersion(commit, "v1.")

	// The later scenarios are about git alone.
	s.author.mustRun("git rm -rq '*.bin' data rates.csv .gitattributes")
	s.release(payroll)
}
