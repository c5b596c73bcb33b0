package catalog

import (
	"context"
	"encoding/binary"
	"errors"

	"golang.org/x/mod/module"

	"modmirror/mirror/base/codec"
)

// LicenceCommand records the licence that a node has found in the zip of a version. The first one
// stays, even after the zip is evicted, so that all nodes give the same verdict.
type LicenceCommand struct {
	Module  module.Version
	Licence string
	// AllowedBy is a version of the policy that allows the licence, or 0. If another policy is in
	// force, the nodes discard their cached verdicts.
	AllowedBy int64
}

const maxLicence = 2 << 10 // bytes

func (LicenceCommand) kind() byte { return kindLicence }

func (c LicenceCommand) encode(b []byte) ([]byte, error) {
	if c.AllowedBy < 0 {
		return nil, errors.New("version of the policy out of range")
	}
	return appendInts(codec.AppendString(appendModule(b, c.Module), c.Licence), c.AllowedBy), nil
}

func decodeLicence(d *codec.Decoder) LicenceCommand {
	return LicenceCommand{Module: decodeModule(d), Licence: d.Text(), AllowedBy: d.Int()}
}

func (c LicenceCommand) apply(tx Tx) (Result, error) {
	key := moduleKey(c.Module)
	if len(key) > maxKey || c.Licence == "" || len(c.Licence) > maxLicence || !isPlain(c.Licence) {
		return invalid("malformed licence of %.200q", c.Module), nil
	}
	if tx.get(bucketLicences, key) != nil {
		return Result{}, nil
	}

	var result Result
	policy, _ := tx.bucket(bucketPolicies).Cursor().Last()
	if len(policy) == 8 && binary.BigEndian.Uint64(policy) != uint64(c.AllowedBy) {
		result = Result{Retention: true, Listed: c.Module.Path}
	}

	tx.moduleEpochs.begin(c.Module.Path)
	return result, tx.bucket(bucketLicences).Put(key, appendChecksum(key, codec.AppendString(nil, c.Licence)))
}

func parseLicence(key, value []byte) (string, error) {
	d := verifyChecksum(key, value)
	licence := d.Text()
	if err := d.End(); err != nil {
		return "", damaged(err, "licence of %q", key)
	}
	return licence, nil
}

// Licences returns the recorded licences of a module, by version.
func (r Policies) Licences(ctx context.Context, path string) (map[string]string, error) {
	return query(ctx, r.reader, func(tx Tx) (byVersion map[string]string, err error) {
		if tx.Level() < licenceLevel {
			return nil, nil
		}

		byVersion = map[string]string{}
		prefix := moduleKey(module.Version{Path: path})
		for key, value := range withPrefix(tx.bucket(bucketLicences), prefix) {
			if byVersion[string(key[len(prefix):])], err = parseLicence(key, value); err != nil {
				return nil, err
			}
		}
		return byVersion, nil
	})
}
