package catalog

import (
	"crypto/sha256"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/modfacts"
	"modmirror/mirror/artifact/modquery"
)

// Below moduleLevel, the facts of a module are rows in the table of responses, which can evict them:
//
//	a tag has delivered a version   an empty response to the request for its zip
//	the deleted tags                pages of a list; page 0 has the highest versions, and an empty page is the last
//	the place                       the response to a request for a zip of HEAD, with error codes as its body
//
// The previous release reads and writes these rows during a rollback window. The rise of the level
// moves them into their own table.

func oldFetchedID(mv module.Version) artifact.ResponseID {
	req := artifact.Request{Op: artifact.OpArtifact, Module: mv, Kind: artifact.Zip}
	return sha256.Sum256([]byte("true " + req.Path()))
}

func oldPlaceID(path string) artifact.ResponseID {
	return oldFetchedID(module.Version{Path: path, Version: "HEAD"})
}

func oldUntaggedID(path string, page int) artifact.ResponseID {
	key := "withdrawn " + path
	if page > 0 {
		key += " " + strconv.Itoa(page)
	}
	return sha256.Sum256([]byte(key))
}

// oldFacts is [Tx.moduleFacts] below moduleLevel.
func (tx Tx) oldFacts(path string, about []string) (modfacts.Facts, error) {
	f, _, err := tx.oldFactsAndRows(path, about)
	return f, err
}

func (tx Tx) oldFactsAndRows(path string, about []string) (f modfacts.Facts, rows []artifact.ResponseID, err error) {
	read := func(id artifact.ResponseID) (body []byte, found bool) {
		var r artifact.Response
		if err == nil {
			r, err = tx.response(id)
		}
		if r.At.IsZero() || r.IsNotFound() {
			return nil, false
		}
		rows = append(rows, id)
		return r.Body, true
	}

	codes, _ := read(oldPlaceID(path))
	f.Place = modfacts.ParsePlace(string(codes))

	var list []byte
	for page := 0; ; page++ {
		body, _ := read(oldUntaggedID(path, page))
		if len(body) == 0 {
			break
		}
		list = append(list, body...)
	}
	if len(list) > 0 {
		f.Untagged = artifact.ParseList(list, path)
	}
	f.HasNotes = len(rows) > 0

	for _, v := range about {
		if _, found := read(oldFetchedID(module.Version{Path: path, Version: v})); found {
			f.FromGit = append(f.FromGit, v)
		}
	}
	return f, rows, err
}

// oldFactsCommands returns the commands for a change that affects lists.
func (tx Tx) oldFactsCommands(old modfacts.Facts, change modfacts.News, now time.Time) ([]Command, error) {
	path, next := change.Path, old.After(change)
	row := func(id artifact.ResponseID, body []byte) artifact.Response {
		return artifact.Response{ID: id, At: now, Body: body, Needed: true}
	}

	var rows []artifact.Response
	for rest, isDone := next.Untagged, slices.Equal(old.Untagged, next.Untagged); !isDone; {
		page := artifact.HighestThatFit(rest, artifact.MaxResponse)
		rows = append(rows, row(oldUntaggedID(path, len(rows)), artifact.FormatList(page)))
		rest, isDone = rest[:len(rest)-len(page)], len(page) == 0
	}
	if change.Place != nil {
		rows = append(rows, row(oldPlaceID(path), []byte(next.Place.Codes())))
	}

	commands := responseCommands(append(rows, oldFetchedRows([]modfacts.News{change}, now)...))
	if change.Place == nil || next.Place == modfacts.Module {
		return commands, nil
	}
	announcement, err := tx.announcePackage(path, now)
	return append(commands, announcement...), err
}

// announcePackage returns the commands that make edges request a new briefing. Below moduleLevel, only
// a changed listing does that. A package loses its @latest anyway, but a listing that already says
// "no module" would not change. So it gets an @latest, and loses it again.
func (tx Tx) announcePackage(path string, now time.Time) ([]Command, error) {
	l, _, err := tx.listing(path)
	if err != nil {
		return nil, err
	}
	stored := tx.keyVersions(bucketManifests, path)
	if !l.IsNoModule() || len(stored) == 0 {
		return nil, nil
	}

	info := artifact.RevInfo{Version: modquery.Newest(path, stored).Version}
	expired := time.Unix(1, 0).UTC()
	return []Command{
		ListingCommand{Listing: artifact.Listing{Path: path, Latest: info.JSON(), LatestAt: expired}},
		ListingCommand{Listing: artifact.Listing{Path: path, LatestAt: now.UTC().Truncate(time.Second)}},
	}, nil
}

func oldFetchedRows(news []modfacts.News, now time.Time) (rows []artifact.Response) {
	for _, n := range news {
		for _, v := range n.Fetched {
			id := oldFetchedID(module.Version{Path: n.Path, Version: v})
			rows = append(rows, artifact.Response{ID: id, At: now, Needed: true})
		}
	}
	return rows
}

func responseCommands(rows []artifact.Response) (commands []Command) {
	for chunk := range slices.Chunk(rows, MaxResponses) {
		commands = append(commands, ResponsesCommand{chunk})
	}
	return commands
}

// keyVersions returns the versions of a module in a bbolt bucket whose keys are path@version.
func (tx Tx) keyVersions(bucket []byte, path string) (versions []string) {
	for key := range withPrefix(tx.bucket(bucket), []byte(path+"@")) {
		versions = append(versions, string(key[len(path)+1:]))
	}
	return versions
}

// migrateModuleFacts moves all facts into their table. It is part of the transaction that raises the
// feature level, so an interruption leaves no module half migrated.
//
// The old keys are hashes, so it tries each module that has a manifest, a pin or a listing.
func (tx Tx) migrateModuleFacts() error {
	responses := tx.bucket(bucketResponses)
	if first, _ := responses.Cursor().First(); first == nil {
		return nil
	}

	seen := map[string]bool{}
	for _, bucket := range [][]byte{bucketManifests, bucketPins, bucketListings} {
		for key := range withPrefix(tx.bucket(bucket), nil) {
			path, _, _ := strings.Cut(string(key), "@")
			if seen[path] {
				continue
			}

			seen[path] = true
			if err := tx.migrateModule(path); err != nil {
				return err
			}
		}
	}
	return nil
}

func (tx Tx) migrateModule(path string) error {
	versions := append(tx.keyVersions(bucketManifests, path), tx.keyVersions(bucketPins, path)...)
	facts, rows, err := tx.oldFactsAndRows(path, versions)
	if err != nil {
		return err
	}

	for _, id := range rows {
		if err := tx.bucket(bucketResponses).Delete(id[:]); err != nil {
			return err
		}
	}
	return tx.putModuleFacts(path, facts)
}
