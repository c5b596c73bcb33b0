package config

import (
	"strings"

	"github.com/spf13/pflag"

	"modmirror/sumdb"
	"modmirror/sumdb/own"
	"modmirror/sumdb/witness"
)

// ParseDatabases parses the value of --sumdb.
func ParseDatabases(list []string) ([]sumdb.Spec, error) {
	var specs []sumdb.Spec
	names := make(map[string]bool)
	for _, s := range list {
		spec, err := sumdb.ParseSpec(s)
		if err != nil {
			return nil, Errorf("--sumdb: %v", err)
		}

		if names[spec.Name] {
			return nil, Errorf("--sumdb: %s is named twice", spec.Name)
		}
		names[spec.Name] = true
		specs = append(specs, spec)
	}
	return specs, nil
}

// OwnSumDB holds the settings for the cluster's own checksum database.
type OwnSumDB struct {
	KeyFiles  []string
	Witnesses []string
}

func (c *OwnSumDB) flags(fs *pflag.FlagSet) {
	fs.StringSliceVar(&c.KeyFiles, "own-sumdb-key-file", nil,
		"sign the private checksum database with the key in this `file`, from modmirror sumdb key; repeatable")
	fs.StringSliceVar(&c.Witnesses, "own-sumdb-witness", nil,
		"`\"KEY URL\"` of a witness; a majority of the witnesses must cosign each tree head; repeatable")
}

// validate checks the flag values without reading the key files.
func (c *OwnSumDB) validate() error {
	for _, file := range c.KeyFiles {
		// Catch a key that was passed instead of a file name. Otherwise the error from opening that
		// "file" would print the secret.
		if file == "" || strings.Contains(file, "PRIVATE+KEY+") {
			return Errorf("--own-sumdb-key-file: want the name of a file from modmirror sumdb key, not its contents or an empty string")
		}
	}
	if _, err := witness.ParseSpecs(c.Witnesses); err != nil {
		return Errorf("--own-sumdb-witness: %v", err)
	}
	return nil
}

// Read loads the signing keys and parses the witnesses. Its argument is the value of --sumdb.
func (c *OwnSumDB) Read(databases []string) (db own.Config, witnesses []witness.Spec, err error) {
	if db.Keys, err = own.ReadKeys(c.KeyFiles); err != nil {
		return db, nil, Errorf("--own-sumdb-key-file: %v", err)
	}
	if witnesses, err = witness.ParseSpecs(c.Witnesses); err != nil {
		return db, nil, Errorf("--own-sumdb-witness: %v", err)
	}

	specs, err := ParseDatabases(databases)
	for _, spec := range specs {
		db.Public = append(db.Public, spec.Name)
		for _, key := range db.Keys {
			if key.Name == spec.Name {
				return db, nil, Errorf("--sumdb: remove %s, which is the private checksum database of %s",
					key.Name, key.File)
			}
		}
	}
	return db, witnesses, err
}
