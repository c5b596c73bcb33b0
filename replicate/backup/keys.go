package backup

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"filippo.io/age"
	"filippo.io/age/agessh"
	"golang.org/x/crypto/ssh"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/textfile"
)

// Recipients are the public keys for which a backup is encrypted. Any of their private keys can
// decrypt it.
type Recipients struct {
	keys []age.Recipient
	sum  string // SHA-256 of the sorted keys, to compare them with those of earlier backups
}

// ParseRecipients parses age keys (age1…), SSH public keys (ssh-ed25519 …, ssh-rsa …), and names
// of files with one such key per line.
func ParseRecipients(values []string) (*Recipients, error) {
	var lines []string
	for _, v := range values {
		if key := strings.TrimSpace(v); strings.HasPrefix(key, "age1") || strings.HasPrefix(key, "ssh-") {
			lines = append(lines, key)
			continue
		}

		b, err := textfile.Read(v, textfile.MaxSize)
		if err != nil {
			return nil, usageError("%q is neither a key (age1… or ssh-…) nor a readable file of keys: %v", v, err)
		}
		for line := range strings.Lines(strings.ReplaceAll(string(b), "\r", "\n")) {
			line = strings.TrimSpace(line)
			if line != "" && !strings.HasPrefix(line, "#") {
				lines = append(lines, line)
			}
		}
	}

	slices.Sort(lines)
	lines = slices.Compact(lines)
	r := &Recipients{sum: fmt.Sprintf("%x", sha256.Sum256([]byte(strings.Join(lines, "\n"))))}
	for _, line := range lines {
		key, err := parseRecipient(line)
		if err != nil {
			return nil, usageError("recipient %.40q: %v", line, err)
		}
		r.keys = append(r.keys, key)
	}

	// A trial encryption rejects an empty list, and key types that cannot be mixed.
	if _, err := age.Encrypt(io.Discard, r.keys...); err != nil {
		return nil, usageError("recipients: %v", err)
	}
	return r, nil
}

// Encrypt returns a writer that encrypts to w. The caller must close it.
func (r *Recipients) Encrypt(w io.Writer) (io.WriteCloser, error) { return age.Encrypt(w, r.keys...) }

func parseRecipient(line string) (age.Recipient, error) {
	if strings.HasPrefix(line, "ssh-") {
		return agessh.ParseRecipient(line) //lint:ignore SA1019 operators have keys that are not post-quantum
	}
	keys, err := age.ParseRecipients(strings.NewReader(line)) //lint:ignore SA1019 its successor refuses X25519 keys
	if err != nil {
		return nil, err
	}
	return keys[0], nil
}

// Identities are the private keys that decrypt a backup.
type Identities []age.Identity

// ParseIdentities reads key files from age-keygen, and SSH private keys without a passphrase.
func ParseIdentities(files []string) (all Identities, err error) {
	for _, file := range files {
		b, err := textfile.Read(file, textfile.MaxSize)
		if err != nil {
			return nil, usageError("identity: %v", err)
		}
		keys, err := parseIdentities(b)
		if err != nil {
			return nil, usageError("identity file %s: %v", file, err)
		}
		all = append(all, keys...)
	}
	return all, nil
}

func parseIdentities(b []byte) ([]age.Identity, error) {
	if !bytes.HasPrefix(b, []byte("-----BEGIN")) {
		return age.ParseIdentities(bytes.NewReader(b))
	}

	key, err := agessh.ParseIdentity(b)
	if locked := new(ssh.PassphraseMissingError); errors.As(err, &locked) {
		return nil, errors.New("it has a passphrase, which modmirror cannot ask for: " +
			"make a copy without one (ssh-keygen -p), and remove it afterwards")
	}
	return []age.Identity{key}, err
}

// ageMagic is the start of every file that age has encrypted.
const ageMagic = "age-encryption.org/"

// decryptIfNeeded returns the content of r, decrypted if necessary.
func (ids Identities) decryptIfNeeded(r io.Reader) (plain io.Reader, wasEncrypted bool, err error) {
	b := bufio.NewReaderSize(r, bufferSize)
	if begin, _ := b.Peek(len(ageMagic)); string(begin) != ageMagic { // if Peek fails, the next read returns the error
		return b, false, nil
	}
	plain, err = ids.decrypt(b)
	return plain, true, err
}

func (ids Identities) decrypt(r io.Reader) (io.Reader, error) {
	if len(ids) == 0 {
		return nil, usageError("the backup is encrypted: pass the private key with --identity FILE")
	}

	plain, err := age.Decrypt(r, ids...)
	if other := new(age.NoIdentityMatchError); errors.As(err, &other) {
		return nil, usageError("the backup is encrypted for other keys than those that --identity names")
	}
	if errors.Is(err, artifact.ErrUnavailable) {
		return nil, err
	}
	if err != nil {
		return nil, fmt.Errorf("it is damaged, or not encrypted by age: %w: %w", err, artifact.ErrVerification)
	}
	return plain, nil
}

// encrypt calls fill, encrypts its output for these recipients, and writes the ciphertext to the
// given writer.
func (r *Recipients) encrypt(to io.Writer, fill func(io.Writer) error) error {
	out := bufio.NewWriterSize(to, 1<<20)
	encrypted, err := age.Encrypt(out, r.keys...)
	if err != nil {
		return err
	}

	if err := fill(encrypted); err != nil {
		return err // skip Close, so that readers detect the file as truncated
	}
	return errors.Join(encrypted.Close(), out.Flush())
}
