package own

import (
	"cmp"
	"crypto/ed25519"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"golang.org/x/mod/sumdb/note"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/textfile"
	"modmirror/sumdb"
)

// Key is a signing key stored in a file. The lines may appear in any order, and # begins a comment:
//
//	PRIVATE+KEY+sum.example.com+1a2b3c4d+AaBb…
//	created 2026-05-06T07:08:09.123Z
//	cluster J5XQ…
//
// The first cluster that uses the key appends the last line.
type Key struct {
	File     string
	Name     string
	Verifier string // the verifier key, which clients set as GOSUMDB
	Cluster  string // id of the cluster that owns the key; empty if unclaimed

	created time.Time
	signer  note.Signer
}

const (
	maxKeyFile = 16 << 10
	maxName    = 200

	// newKeyAge is how long after its creation an unclaimed key is assumed to be unused. An older
	// file may be a copy of a key that has already signed for a cluster that was since lost.
	newKeyAge = 24 * time.Hour
	maxSkew   = 5 * time.Minute // how far in the future a key's creation time may be
)

var (
	// plainName matches names that need no quoting in a shell or a URL, and that are valid directory
	// names on the clients' systems.
	plainName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._/-]*$`)
	clusterID = regexp.MustCompile(`^[A-Z2-7]{26,}$`)
)

// CheckName returns an error if [CreateKey] would refuse the name.
func CheckName(name string) error {
	_, verifier, err := note.GenerateKey(rand.Reader, name)
	return cmp.Or(checkName(name, verifier), err)
}

// checkName checks that the go command would accept the database name, and would not mistake it for
// the public database.
func checkName(name, verifier string) error {
	if _, err := sumdb.ParseSpec(verifier); err != nil || len(name) > maxName || !plainName.MatchString(name) {
		return fmt.Errorf("%.300q is not a valid name for a checksum database: want host[/path] in a domain of yours, such as sum.example.com",
			name)
	}
	if _, err := sumdb.ParseSpec(strings.ToLower(name)); err == nil {
		return fmt.Errorf("%s is the public checksum database: choose a name in a domain of yours", name)
	}
	return nil
}

// CreateKey generates a signing key and writes it to a file, which must not exist yet. The key
// belongs to the given cluster or, if that is empty, to the first cluster that uses it.
func CreateKey(name, file, cluster string) (*Key, error) {
	secret, verifier, err := note.GenerateKey(rand.Reader, name)
	if err := cmp.Or(checkName(name, verifier), err); err != nil {
		return nil, err
	}

	text := fmt.Sprintf("%s\ncreated %s\n", secret, time.Now().UTC().Format(time.RFC3339Nano))
	if cluster != "" {
		if !clusterID.MatchString(cluster) {
			return nil, fmt.Errorf("%.100q is not a cluster id: copy it from modmirror status", cluster)
		}
		text += "cluster " + cluster + "\n"
	}

	f, err := os.OpenFile(file, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, err
	}
	_, err = f.WriteString(text)
	if err := errors.Join(err, f.Sync(), f.Close(), disk.SyncDir(filepath.Dir(file))); err != nil {
		return nil, errors.Join(err, os.Remove(file))
	}

	return ReadKey(file)
}

// ReadKey reads a key file. Errors never quote the file's contents, which are secret.
func ReadKey(file string) (*Key, error) {
	data, err := readSmall(file)
	if err != nil {
		return nil, err
	}

	k := &Key{File: file}
	if err := k.parse(data); err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	return k, nil
}

// ReadKeys reads several key files. The keys must have distinct names.
func ReadKeys(files []string) (keys []*Key, err error) {
	seen := map[string]string{}
	for _, file := range files {
		k, err := ReadKey(file)
		if err != nil {
			return nil, err
		}
		if first := seen[k.Name]; first != "" {
			return nil, fmt.Errorf("%s and %s both have the name %s: each key needs its own name", first, file, k.Name)
		}

		seen[k.Name] = file
		keys = append(keys, k)
	}
	return keys, nil
}

func readSmall(file string) ([]byte, error) {
	info, err := os.Stat(file)
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() || info.Size() > maxKeyFile {
		return nil, fmt.Errorf("%s is not a regular file of at most %d bytes", file, maxKeyFile)
	}
	return textfile.Read(file, maxKeyFile)
}

var lineEnd = regexp.MustCompile(`\r\n?|\n`)

func (k *Key) parse(data []byte) error {
	text, err := textfile.Decode(data)
	if err != nil {
		return err
	}

	for i, line := range lineEnd.Split(text, -1) {
		words := strings.Fields(line)
		if len(words) == 0 || strings.HasPrefix(words[0], "#") {
			continue
		}

		switch {
		case len(words) == 2 && words[0] == "cluster":
			// If two clusters claimed the key at the same time, the file has two such lines. The
			// first one wins.
			k.Cluster = cmp.Or(k.Cluster, words[1])
		case len(words) == 2 && words[0] == "created":
			if k.created, err = time.Parse(time.RFC3339, words[1]); err != nil {
				err = errors.New("want a time such as 2026-05-06T07:08:09Z")
			}
		case len(words) == 1 && k.signer == nil:
			err = k.parseSecret(words[0])
		default:
			err = errors.New(`want one key, "created TIME" and "cluster ID", each in a line`)
		}
		if err != nil {
			return fmt.Errorf("line %d: %w", i+1, err)
		}
	}

	if k.signer == nil {
		return errNoKey
	}
	return checkName(k.Name, k.Verifier)
}

var errNoKey = errors.New("no valid signing key (PRIVATE+KEY+…): create the file with modmirror sumdb key NAME FILE")

func (k *Key) parseSecret(secret string) (err error) {
	if k.signer, err = note.NewSigner(secret); err != nil {
		return errNoKey
	}

	seed, err := base64.StdEncoding.DecodeString(strings.SplitN(secret, "+", 5)[4]) // its first byte is the algorithm
	if err != nil || len(seed) != 1+ed25519.SeedSize {
		return errNoKey
	}

	k.Name = k.signer.Name()
	k.Verifier, err = note.NewEd25519VerifierKey(k.Name, ed25519.NewKeyFromSeed(seed[1:]).Public().(ed25519.PublicKey))
	return err
}

// claim checks that the key belongs to this cluster, and must be called before the first signature.
// An unused key is assigned to this cluster by writing the cluster's id into the key file.
func (k *Key) claim(st artifact.OwnState) error {
	isUnused, err := k.checkOwner(st)
	if err != nil || !isUnused {
		return err
	}

	if err := k.bind(st.Cluster); err != nil {
		return unwritableKeyError(st, err)
	}

	isUnused, err = k.checkOwner(st) // check again, in case another cluster claimed it first
	if isUnused {
		return unwritableKeyError(st, errors.New("the line is gone"))
	}
	return err
}

// checkOwner returns an error if another cluster has used the key, or may have used it. isUnused is
// true if the key is new and no cluster has claimed it.
func (k *Key) checkOwner(st artifact.OwnState) (isUnused bool, err error) {
	// Another node may be claiming the key right now. It first adds the cluster id to the key file,
	// and then saves a signed tree head in a .head file. Read them in the opposite order,
	// or the key could look used but unclaimed.
	used := len(k.headFiles()) > 0
	owner, err := k.owner()
	if err != nil {
		return false, err
	}

	if owner == "" {
		if used {
			return false, refuse("the key has signed before, as the .head file beside it shows, and this cluster does not know it: %s", adviceNewName)
		}
		if age := time.Since(k.created); age > newKeyAge || age < -maxSkew || k.created.Before(st.Refounded) {
			return false, refuse("the key file names no cluster, and was not created within the last day and after the last restore: %s. Otherwise, %s", adviceAddCluster(st), adviceNewName)
		}
		return true, nil
	}

	if owner != st.Cluster {
		return false, refuse("the key belongs to cluster %s, and this is cluster %s. "+
			"If this mirror has lost its data, run modmirror restore first. Otherwise, %s",
			owner, st.Cluster, adviceNewName)
	}
	return false, nil
}

func unwritableKeyError(st artifact.OwnState, err error) error {
	return refuse("the key file names no cluster, and cannot be written (%v): %s", err, adviceAddCluster(st))
}

func adviceAddCluster(st artifact.OwnState) string {
	return fmt.Sprintf("if the key has never been used, add the line \"cluster %s\" to it", st.Cluster)
}

// headFilePrefix returns the path prefix of the .head files in which nodes record the last head
// signed with this key; see [signer.headFile].
func (k *Key) headFilePrefix() string { return fmt.Sprintf("%s.%08x.", k.File, k.signer.KeyHash()) }

// headFiles returns the paths of the .head files beside the key file. In each of them, one node
// records the last signed tree head that it has seen.
func (k *Key) headFiles() (all []string) {
	// Ignore the error: nodes cannot have saved .head files in a directory that they cannot open.
	files, _ := os.ReadDir(filepath.Dir(k.File))
	for _, f := range files {
		if strings.HasPrefix(f.Name(), filepath.Base(k.headFilePrefix())) {
			all = append(all, filepath.Join(filepath.Dir(k.File), f.Name()))
		}
	}
	return all
}

// owner rereads the key file and returns the cluster id in it, if any.
func (k *Key) owner() (string, error) {
	current, err := ReadKey(k.File)
	if err != nil {
		return "", err
	}
	if current.Verifier != k.Verifier {
		return "", errors.New("the key file has another key now: restart this node")
	}
	return current.Cluster, nil
}

// bind appends a cluster id to the key file, unless it already has one. Appending preserves the
// file's owner and mode, and cannot destroy the key.
func (k *Key) bind(cluster string) error {
	if owner, err := k.owner(); err != nil || owner != "" {
		return err
	}

	f, err := os.OpenFile(k.File, os.O_RDWR|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	defer f.Close()

	data, err := io.ReadAll(io.LimitReader(f, maxKeyFile))
	if err != nil {
		return err
	}

	// The file is in UTF-8, or in UTF-16 of either byte order. Try the new line in each encoding,
	// and use the one with which the file still parses.
	line := "\ncluster " + cluster + "\n"
	wide := strings.Join(strings.Split(line, ""), "\x00")
	for _, line := range []string{line, wide + "\x00", "\x00" + wide} {
		var bound Key
		if bound.parse(append(data, line...)) == nil && bound.Cluster != "" {
			_, err = f.WriteString(line)
			return errors.Join(err, f.Sync())
		}
	}
	return errors.New("its encoding is not supported")
}

func (k *Key) sign(text string) ([]byte, error) { return note.Sign(&note.Note{Text: text}, k.signer) }
