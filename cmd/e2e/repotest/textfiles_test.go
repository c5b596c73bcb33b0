package repotest

import (
	"maps"
	"regexp"
	"testing"
)

// mayOpenFiles lists the source files that open files without package textfile, with what they read.
var mayOpenFiles = map[string]string{
	"cmd/internal/feature/bundle/file.go":             "bundles",
	"cmd/internal/cli/dist/dist.go":                   "binaries",
	"cmd/internal/cli/import.go":                      "the settings of the go command, as it reads them",
	"cmd/internal/cli/pack/files.go":                  "modules, whose hash covers every byte",
	"cmd/internal/cli/pack/pack.go":                   "modules, whose hash covers every byte",
	"cmd/internal/cli/publish.go":                     "modules, whose hash covers every byte",
	"cmd/internal/cli/reload.go":                      "the terminal",
	"cmd/internal/client/login/gocommand.go":          "the settings of the go command, as it reads them",
	"cmd/internal/config/runfile/files_other.go":      "state of a node",
	"cmd/internal/config/runfile/files_unix.go":       "state of a node",
	"cmd/internal/feature/importer/source/archive.go": "modules, whose hash covers every byte",
	"cmd/internal/feature/importer/source/dir.go":     "modules, whose hash covers every byte",
	"cmd/internal/feature/signin/account/programs.go": "binaries",
	"cmd/internal/feature/website/timerschedule.go":   "units of systemd, as it reads them",
	"cmd/internal/feature/bucket/copy.go":             "state of a node",
	"mirror/base/disk/fault/on.go":                    "faults of a test build",
	"mirror/base/disk/files.go":                       "state of a node",
	"mirror/base/textfile/read.go":                    "text files, for all others",
	"mirror/guard/advisory/read.go":                   "feeds, as streams with their own limit and decoding",
	"mirror/guard/advisory/refresh.go":                "state of a node",
	"mirror/guard/advisory/signed.go":                 "state of a node",
	"mirror/guard/advisory/source.go":                 "feeds, as streams with their own limit and decoding",
	"mirror/guard/ledger/file.go":                     "state of a node",
	"mirror/guard/ledger/peercopy.go":                 "state of a node",
	"mirror/remote/edge/client.go":                    "state of a node",
	"mirror/store/gate/spread.go":                     "state of a node",
	"mirror/store/gate/temporary.go":                  "state of a node",
	"mirror/store/repack/directory.go":                "state of a node",
	"mirror/upstream/git/certificates.go":             "root certificates, as Go reads them",
	"mirror/upstream/git/erase.go":                    "clones",
	"mirror/upstream/git/lost.go":                     "state of a node",
	"mirror/upstream/git/movedtags.go":                "clones",
	"mirror/upstream/git/removed.go":                  "clones",
	"mirror/upstream/git/repo.go":                     "clones",
	"mirror/upstream/git/spelling.go":                 "clones",
	"mirror/upstream/git/ssh.go":                      "files for ssh, as it reads them",
	"mirror/upstream/git/zip.go":                      "clones",
	"mirror/web/browse/index/file.go":                 "state of a node",
	"mirror/web/usage/file.go":                        "state of a node",
	"replicate/backup/bucketdir.go":                   "backups",
	"replicate/backup/catalog.go":                     "backups",
	"replicate/backup/olddata.go":                     "state of a node",
	"replicate/backup/restoresource.go":               "backups",
	"replicate/backup/tar.go":                         "backups",
	"replicate/catalog/pages.go":                      "state of a node",
	"replicate/identity.go":                           "state of a node",
	"replicate/lastentry.go":                          "state of a node",
	"replicate/lock_unix.go":                          "state of a node",
	"replicate/peer/proposal.go":                      "state of a node",
	"replicate/restore.go":                            "state of a node",
	"sumdb/evidence.go":                               "state of a node",
	"sumdb/edgecopy/answer.go":                        "state of a node",
	"sumdb/edgecopy/migrate.go":                       "state of a node",
}

var opensFile = regexp.MustCompile(`\b(os\.(ReadFile|Open)|tls\.LoadX509KeyPair)\(|\bos\.OpenFile\(.*O_RDONLY`)

// A text file that a user names needs a size limit, and may come from Windows.
func TestUserFilesGoThroughOneReader(t *testing.T) {
	unused := maps.Clone(mayOpenFiles)
	forProductFiles(t, func(name, source string) {
		call := opensFile.FindString(source)
		if call == "" {
			return
		}

		delete(unused, name)
		if mayOpenFiles[name] == "" {
			t.Errorf("%s calls %s…), want textfile.Read; if this is no text file of a user, add it to mayOpenFiles",
				name, call)
		}
	})

	for name := range unused {
		t.Errorf("%s opens no file; remove it from mayOpenFiles", name)
	}
}
