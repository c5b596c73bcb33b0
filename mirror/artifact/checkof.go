package artifact

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"io"
)

// A blob is verified for one module version, and then stored under its digest. A forged manifest
// for another version could refer to that digest, so this file checks that a blob belongs to the
// version it is served for. That needs no state, and at most one small read:
//
//	go.mod  its sum can be computed from its digest. Two versions may share a go.mod.
//	zip     each entry's name begins with "module@version/". That prefix is unique, because a path
//	        has no @ and a version no slash. The first entry is at offset 0 (see CheckZip).
//	        A zip without entries has no names, so its sum is compared with the manifest's.

// CheckOf checks that the already verified blob f belongs to the manifest's module version, and
// returns [ErrVerification] if it does not. It reads as little as possible, so it does not detect
// corruption; see Store.CheckOf.
func CheckOf(ctx context.Context, f ZipFile, man Manifest, k Kind) error {
	switch k {
	case Mod:
		if sum := ModSumOf(man.Mod.Digest); sum != man.ModSum {
			return fmt.Errorf("the go.mod's sum is %s, that of the record is %s: %w", sum, man.ModSum, ErrVerification)
		}
	case Zip:
		return checkZipOf(ctx, f, man)
	}
	return nil // .info files have no checksum to compare
}

// ModSumOf returns the go.sum hash of the go.mod with this digest
// (golang.org/x/mod/sumdb/dirhash.Hash1).
func ModSumOf(d Digest) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%s  go.mod\n", d))
	return "h1:" + base64.StdEncoding.EncodeToString(sum[:])
}

func checkZipOf(ctx context.Context, f ZipFile, man Manifest) error {
	var head [HeadLen]byte
	n, err := f.ReadAt(head[:], 0)
	if err != nil && err != io.EOF {
		return fmt.Errorf("read a zip's first bytes: %v: %w", err, ErrUnavailable)
	}

	if decided, err := CheckZipHead(head[:n], man); decided {
		return err
	}
	return checkWholeZip(ctx, f, man)
}

// HeadLen is how many leading bytes of a zip [CheckZipHead] needs.
const HeadLen = 512

// CheckZipHead is like [CheckOf], but looks only at the first bytes of a zip. The decided result is
// false if those are not enough, because the zip has no entries or the names are too long.
func CheckZipHead(head []byte, man Manifest) (decided bool, err error) {
	name, ok := firstName(head)
	prefix := man.Module.Path + "@" + man.Module.Version + "/"
	switch {
	case !ok || len(prefix) > HeadLen-localLen:
		return false, nil
	case !bytes.HasPrefix(name, []byte(prefix)):
		return true, fmt.Errorf("a zip with the entry %s does not belong to %s: %w",
			quote(string(name)), man.Module, ErrVerification)
	}
	return true, nil
}

// firstName returns the name of a zip's first entry, given the first bytes of the file. The name
// may be truncated. It returns false if there is no entry.
func firstName(head []byte) (name []byte, ok bool) {
	le := binary.LittleEndian
	if len(head) < localLen || le.Uint32(head) != localMagic {
		return nil, false
	}
	name = head[localLen:]
	nameLen := int(le.Uint16(head[26:]))
	return name[:min(len(name), nameLen)], true
}

// checkWholeZip handles the rare zips whose first bytes do not tell [CheckZipHead] which version
// they belong to. It hashes the whole zip, and compares the sum with the manifest's.
func checkWholeZip(ctx context.Context, f ZipFile, man Manifest) error {
	sums, err := CheckZip(ctx, f, man.Zip.Size, man.Module)
	if err == nil && sums.H1 != man.ZipSum {
		err = fmt.Errorf("the zip's sum is %s, that of the record is %s: %w", sums.H1, man.ZipSum, ErrVerification)
	}
	return err
}

// ModSum returns the go.sum hash, "h1:…", of a go.mod file with the content b.
func ModSum(b []byte) string {
	return ModSumOf(DigestOf(b))
}
