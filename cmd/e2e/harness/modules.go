package harness

import (
	"fmt"
	"math/rand/v2"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest"
	"modmirror/sumdb/sumdbtest"
)

// AddRandom adds a module with up to 64 KiB of random data to the upstream and the checksum
// database.
func (s *Site) AddRandom(r *rand.Rand, path string) module.Version {
	m := module.Version{Path: path, Version: "v1.0.0"}
	data := make([]byte, 1+r.IntN(64<<10))
	_, _ = rand.NewChaCha8([32]byte{byte(r.Uint32()), byte(r.Uint32()), byte(r.Uint32())}).Read(data) // never fails
	// Vary the size of go.mod too, but keep it small enough to be stored in the catalog.
	mod := fmt.Sprintf("module %s\n\ngo 1.21\n\n// %x\n", path, data[:len(data)%(8<<10)])
	zip := mirrortest.Zip(m, map[string]string{"go.mod": mod, "data.bin": string(data)})

	s.Upstream.AddZip(m, zip, []byte(mod), nil)
	zipSum, modSum := s.Upstream.Sums(m)
	s.DB.Add(m, zipSum, modSum)
	s.DB.Grow(r.IntN(40)) // add filler records, so that the mirror must fetch new tiles
	return m
}

// ArtifactPath returns the URL path of an artifact.
func ArtifactPath(m module.Version, k artifact.Kind) string {
	return "/" + m.Path + "/@v/" + m.Version + "." + k.String()
}

// LoadModules adds the modules of testdata/modules and a toolchain to up, and their hashes to db.
func LoadModules(up *mirrortest.Upstream, db *sumdbtest.Database) error {
	if _, err := up.LoadDir(Path("cmd", "e2e", "testdata", "modules")); err != nil {
		return err
	}
	up.AddToolchain("go1.99.0")
	up.Alias("example.com/hello", "main", "v1.1.0")
	up.Alias("example.com/untagged", "latest", "v0.0.0-20240102030405-abcdef012345")

	for _, m := range up.Versions() {
		zip, mod := up.Sums(m)
		db.Add(m, zip, mod)
	}
	up.Mount("/sumdb/"+DatabaseName, db)
	return nil
}

// DatabaseName is the name of the fake checksum database. No such host exists, so a mirror can
// reach the database only at the upstream's /sumdb/ path.
const DatabaseName = "sum.example.com/scripts"
