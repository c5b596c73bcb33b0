package catalog

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/modfacts"
	"modmirror/mirror/base/codec"
)

// The facts of a module have one row, and each version that a tag has delivered has another. So a
// module with thousands of versions has no long row to read for each list, or to write for each tag.
//
// No row is ever evicted. Clients cannot grow the table with made-up paths, because the git source
// reports a deleted tag or a package only for a path that has a stored version.

// The limits of a [ModuleFactsCommand].
const (
	maxModuleNews   = 100
	maxNewsVersions = modfacts.MaxUntagged
)

// ModuleFactsCommand changes the facts of modules. Its news are results of [modfacts.Facts.ChangeBy].
// Only the last one may change lists, because a [Result] names one module.
type ModuleFactsCommand struct{ News []modfacts.News }

func (ModuleFactsCommand) kind() byte { return kindModuleFacts }

func (c ModuleFactsCommand) encode(b []byte) ([]byte, error) {
	if len(c.News) > maxModuleNews {
		return nil, errors.New("too many modules")
	}

	b = appendInts(b, int64(len(c.News)))
	for _, n := range c.News {
		b = codec.AppendString(b, n.Path)
		b = appendStrings(appendStrings(appendStrings(b, n.Fetched), n.Untagged), n.Listed)
		b = appendFlag(b, n.Place != nil)
		if n.Place != nil {
			b = appendInts(b, int64(*n.Place))
		}
	}
	return b, nil
}

func decodeModuleFacts(d *codec.Decoder) ModuleFactsCommand {
	next := func() modfacts.News {
		n := modfacts.News{
			Path: d.Text(), Fetched: decodeVersions(d), Untagged: decodeVersions(d), Listed: decodeVersions(d),
		}
		if d.Flag() {
			n.Place = new(decodePlace(d))
		}
		return n
	}
	return ModuleFactsCommand{decodeList(d, maxModuleNews, "modules", next)}
}

func decodeVersions(d *codec.Decoder) []string { return decodeStrings(d, maxNewsVersions, "versions") }

func decodePlace(d *codec.Decoder) modfacts.Place {
	n := d.Int()
	if n > int64(modfacts.PackageElsewhere) {
		d.Fail("place %d", n)
	}
	return modfacts.Place(n)
}

func (c ModuleFactsCommand) apply(tx Tx) (result Result, _ error) {
	for _, n := range c.News {
		longest := slices.MaxFunc(append([]string{""}, n.Fetched...), func(a, b string) int { return len(a) - len(b) })
		if module.CheckPath(n.Path) != nil || len(n.Path)+len(longest) >= maxKey {
			return invalid("facts of %.200q", n.Path), nil
		}
	}

	for _, n := range c.News {
		old, err := tx.tableFacts(n.Path, n.About())
		if err != nil {
			return Result{}, err
		}
		if err := tx.putModuleFacts(n.Path, old.After(n)); err != nil {
			return Result{}, err
		}

		if old.ChangeBy(n).ChangesLists() {
			tx.factsEpochs.begin(n.Path)
			result.Listed = n.Path
		}
	}
	return result, nil
}

func (tx Tx) putModuleFacts(path string, f modfacts.Facts) error {
	table := tx.bucket(bucketModules)
	for _, v := range f.FromGit {
		key := moduleKey(module.Version{Path: path, Version: v})
		if err := table.Put(key, appendChecksum(key, nil)); err != nil {
			return err
		}
	}
	if !f.HasNotes {
		return nil
	}

	key := []byte(path)
	return table.Put(key, appendChecksum(key, appendStrings(appendInts(nil, int64(f.Place)), f.Untagged)))
}

// parseModuleRow parses either kind of row. That of a version has no facts of its own.
func parseModuleRow(key, value []byte) (f modfacts.Facts, _ error) {
	d := verifyChecksum(key, value)
	if !bytes.ContainsRune(key, '@') {
		f = modfacts.Facts{Place: decodePlace(&d), Untagged: decodeVersions(&d), HasNotes: true}
	}
	if err := d.End(); err != nil {
		return modfacts.Facts{}, damaged(err, "facts of %q", key)
	}
	return f, nil
}

// moduleFacts returns the facts of a module, with those of the given versions in FromGit.
func (tx Tx) moduleFacts(path string, about []string) (modfacts.Facts, error) {
	if tx.Level() < moduleLevel {
		return tx.oldFacts(path, about)
	}
	return tx.tableFacts(path, about)
}

func (tx Tx) tableFacts(path string, about []string) (f modfacts.Facts, err error) {
	if value := tx.get(bucketModules, []byte(path)); value != nil {
		if f, err = parseModuleRow([]byte(path), value); err != nil {
			return f, err
		}
	}

	for _, v := range about {
		if tx.get(bucketModules, moduleKey(module.Version{Path: path, Version: v})) != nil {
			f.FromGit = append(f.FromGit, v)
		}
	}
	return f, nil
}

// ModuleFacts returns the facts of a module. FromGit has only versions from the sorted argument about.
//
// A version in the module's last list never counts as untagged. A node may have listed its tag again,
// and failed to commit that as a fact.
func (c *Reader) ModuleFacts(ctx context.Context, path string, about ...string) (modfacts.Facts, error) {
	return query(ctx, c, func(tx Tx) (modfacts.Facts, error) {
		f, err := tx.moduleFacts(path, about)
		if err != nil {
			return f, err
		}
		if len(f.Untagged) == 0 {
			return f, nil
		}

		l, _, err := tx.listing(path)
		return f.After(modfacts.News{Listed: l.Versions}), err
	})
}

// FactsEpoch is like [Reader.ModuleEpoch], but increases whenever a tag of a module is deleted or
// returns, and whenever its place changes.
func (c *Reader) FactsEpoch(path string) uint64 {
	epoch := c.factsEpochs.counter(path).Load() + 2*c.generation.Load()
	for _, id := range []artifact.ResponseID{oldUntaggedID(path, 0), oldPlaceID(path)} {
		epoch += c.factsEpochs.counter(string(id[:])).Load()
	}
	return epoch
}

// FactsCommands returns the commands that record the news, and the feature level that they are for.
func (c *Reader) FactsCommands(ctx context.Context, news []modfacts.News,
	now time.Time) (commands []Command, level int, err error) {
	err = c.Read(ctx, func(tx Tx) (err error) {
		level = tx.Level()
		commands, err = tx.factsCommands(news, now)
		return err
	})
	return commands, level, err
}

func (tx Tx) factsCommands(news []modfacts.News, now time.Time) (commands []Command, _ error) {
	var quiet []modfacts.News // these change no list, so they can share a command
	for _, n := range news {
		old, err := tx.moduleFacts(n.Path, n.About())
		if err != nil {
			return nil, err
		}

		switch change := old.ChangeBy(n); {
		case change.IsEmpty():
		case !change.ChangesLists():
			quiet = append(quiet, change)
		case tx.Level() >= moduleLevel:
			commands = append(commands, ModuleFactsCommand{[]modfacts.News{change}})
		default:
			more, err := tx.oldFactsCommands(old, change, now)
			if err != nil {
				return nil, err
			}
			commands = append(commands, more...)
		}
	}

	if tx.Level() < moduleLevel {
		return append(commands, responseCommands(oldFetchedRows(quiet, now))...), nil
	}
	for chunk := range slices.Chunk(quiet, maxModuleNews) {
		commands = append(commands, ModuleFactsCommand{chunk})
	}
	return commands, nil
}

// AddModuleFacts records news in the restored catalog at path, before [Refound].
func AddModuleFacts(path string, news []modfacts.News, now time.Time) error {
	if len(news) == 0 {
		return nil
	}

	return updateRestored(path, func(tx Tx) error {
		commands, err := tx.factsCommands(news, now)
		if err != nil {
			return err
		}
		return tx.repeat(commands)
	})
}
