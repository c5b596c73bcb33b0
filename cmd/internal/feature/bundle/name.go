package bundle

import (
	"errors"
	"slices"
	"strings"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/cmd/internal/feature/importer"
	"modmirror/mirror/artifact"
	"modmirror/mirror/remote/rules"
	"modmirror/sumdb"
)

// Role is the kind of a file in a bundle.
type Role int

// The kinds of files in a bundle. Each comment lists the [Place] fields that identify such a file.
const (
	Artifact  Role = iota + 1 // a .info, go.mod or zip (Module, Kind)
	List                      // a version list (Module.Path)
	Latest                    // an @latest response (Module.Path)
	Supported                 // an empty file that the go command probes for (Database)
	Head                      // a signed tree head (Database)
	Lookup                    // a checksum lookup response (Database, Module)
	Tile                      // a Merkle tree tile (Database, Tile)
	Rules
	RulesSignature
	Feed     // an advisory feed (Digest)
	Refusals // the removals and malware blocks, in a bundle without Rules
)

// Place is the parsed form of a file name in a bundle. Role determines which other fields are set.
type Place struct {
	Role     Role
	Module   module.Version
	Kind     artifact.Kind
	Database string
	Tile     tlog.Tile
	Digest   artifact.Digest
}

const (
	feedPrefix = "rules/advisories/"
	maxName    = 2 << 10 // bytes
	maxList    = 16 << 20
	maxFeed    = 4 << 30
)

// Name returns the name of the file in a bundle.
func (p Place) Name() string {
	dir := "sumdb/" + p.Database + "/"
	switch p.Role {
	case Artifact:
		return nameOf(artifact.Request{Op: artifact.OpArtifact, Module: p.Module, Kind: p.Kind})
	case List:
		return nameOf(artifact.Request{Op: artifact.OpList, Module: p.Module})
	case Latest:
		return nameOf(artifact.Request{Op: artifact.OpLatest, Module: p.Module})
	case Supported:
		return dir + "supported"
	case Head:
		return dir + "latest"
	case Lookup:
		mod := Place{Role: Artifact, Module: p.Module, Kind: artifact.Mod}.Name()
		return dir + "lookup/" + strings.Replace(strings.TrimSuffix(mod, ".mod"), "/@v/", "@", 1)
	case Tile:
		return dir + p.Tile.Path()
	case Rules:
		return "rules/rules.json"
	case RulesSignature:
		return "rules/rules.sig"
	case Feed:
		return feedPrefix + p.Digest.String()
	case Refusals:
		// No feed has this digest.
		return feedPrefix + artifact.Digest{}.String()
	}
	return ""
}

func nameOf(req artifact.Request) string { return strings.TrimPrefix(req.Path(), "/") }

func (p Place) maxSize() int64 {
	switch p.Role {
	case Artifact:
		return p.Kind.Limit()
	case List:
		return maxList
	case Latest:
		return artifact.MaxInfo
	case Head:
		return artifact.MaxTreeHead
	case Lookup:
		return importer.MaxLookup
	case Tile:
		return int64(p.Tile.W) * tlog.HashSize
	case Rules, Refusals:
		return rules.MaxBody
	case RulesSignature:
		return rules.MaxSigned
	case Feed:
		return maxFeed
	}
	return 0
}

var errName = errors.New("invalid file name for a bundle")

// ParseName is the inverse of [Place.Name]. databases lists the bundle's checksum databases.
func ParseName(name string, databases []Database) (Place, error) {
	isDots := func(element string) bool { return strings.Trim(element, ".") == "" }
	if len(name) > maxName || strings.Contains(name, `\`) || slices.ContainsFunc(strings.Split(name, "/"), isDots) {
		return Place{}, errName
	}

	for _, p := range candidates(name, databases) {
		if p.Name() == name {
			return p, nil
		}
	}
	return Place{}, errName
}

// candidates returns the possible parses of a file name. The caller checks which one round-trips.
func candidates(name string, databases []Database) (places []Place) {
	dir, _, _ := strings.Cut(name, "/")
	switch dir {
	case "rules":
		// The error can be ignored: a malformed digest does not round-trip, so ParseName rejects
		// it.
		digest, _ := artifact.ParseDigest(strings.TrimPrefix(name, feedPrefix))
		return []Place{{Role: Rules}, {Role: RulesSignature}, {Role: Refusals}, {Role: Feed, Digest: digest}}
	case "sumdb":
		for _, db := range databases {
			if rest, ok := strings.CutPrefix(name, "sumdb/"+db.Name+"/"); ok {
				places = append(places, inDatabase(db.Name, rest)...)
			}
		}
		return places
	}

	req, err := artifact.ParseRequest("/" + name)
	if err != nil {
		return nil
	}
	roles := map[artifact.Op]Role{artifact.OpArtifact: Artifact, artifact.OpList: List, artifact.OpLatest: Latest}
	role, ok := roles[req.Op]
	if !ok {
		return nil
	}
	return []Place{{Role: role, Module: req.Module, Kind: req.Kind}}
}

// inDatabase returns the possible parses of the file name sumdb/DB/REST.
func inDatabase(db, rest string) []Place {
	if version, ok := strings.CutPrefix(rest, "lookup/"); ok {
		req, err := artifact.ParseRequest("/" + strings.Replace(version, "@", "/@v/", 1) + ".mod")
		if err != nil || req.Op != artifact.OpArtifact {
			return nil
		}
		return []Place{{Role: Lookup, Database: db, Module: req.Module}}
	}
	if t, err := sumdb.ParseTile(rest); err == nil {
		return []Place{{Role: Tile, Database: db, Tile: t}}
	}
	return []Place{{Role: Supported, Database: db}, {Role: Head, Database: db}}
}
