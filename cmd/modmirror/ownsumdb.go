package main

import (
	"github.com/spf13/pflag"

	"modmirror/cmd/modmirror/settings"
	"modmirror/replicate"
	"modmirror/sumdb/own"
	"modmirror/sumdb/witness"
)

// ownSumDBConfig is the settings of the own checksum database.
type ownSumDBConfig struct {
	KeyFiles  []string
	Witnesses []string
}

func (c *ownSumDBConfig) flags(fs *pflag.FlagSet) {
	fs.StringSliceVar(&c.KeyFiles, "own-sumdb-key-file", nil, "sign the own checksum database with the key in this `file`, from modmirror sumdb key; repeatable")
	fs.StringSliceVar(&c.Witnesses, "own-sumdb-witness", nil, "`\"KEY URL\"` of a witness; most witnesses must cosign each head; repeatable")
}

// read returns the keys and the witnesses. databases is the value of --sumdb.
func (c *ownSumDBConfig) read(databases []string) (config own.Config, witnesses []witness.Spec, err error) {
	if config.Keys, err = own.ReadKeys(c.KeyFiles); err != nil {
		return config, nil, usageError("--own-sumdb-key-file: %v", err)
	}
	if witnesses, err = witness.ParseSpecs(c.Witnesses); err != nil {
		return config, nil, usageError("--own-sumdb-witness: %v", err)
	}
	specs, err := settings.ParseDatabases(databases)
	for _, spec := range specs {
		config.Public = append(config.Public, spec.Name)
		for _, key := range config.Keys {
			if key.Name == spec.Name {
				return config, nil, usageError("--sumdb: remove %s, which is the own checksum database of %s", key.Name, key.File)
			}
		}
	}
	return config, witnesses, err
}

// openOwnSumDB is called on every node: one without a key serves the heads that others sign.
func (n *node) openOwnSumDB() error {
	c, witnesses, err := n.config.OwnSumDB.read(n.config.SumDB)
	if err != nil {
		return err
	}
	c.Witnesses = witness.New(witness.Config{Witnesses: witnesses, Transport: n.outside.upstream, UserAgent: "modmirror/" + buildVersion(), Log: n.log, Metrics: n.metrics})
	n.closers.add(c.Witnesses.Close)
	c.Catalog, c.Node, c.Sync, c.Commit = replicate.OwnOf(n.replica), n.replica, n.raft.Sync, n.set.Commit
	c.Alarm, c.Log = n.activity.Alarm, n.log
	n.ownSumDB = own.New(c)
	return nil
}
