package main

import (
	"math"
	"os"

	"sheepdog/cache"
	"sheepdog/sheep/base/units"
)

const cacheHelp = `The write-back object cache, with the syntax of C Sheepdog 0.9:
	size=: disk space of the cache, at least 1M (required); a plain 200 is 200M
	dir=: an existing directory for this cache alone (default: cache in the store directory)
	directio: bypass the kernel's page cache

In C Sheepdog 1.0, -w set numbers of threads (net=, gway=, ...). These are accepted,
without effect.

Example:
	$ sheep -w size=50G,dir=/ssd/sheep ...
`

// setCache parses the items of -w that configure the object cache.
func (p *parser) setCache(arg string) error {
	c := &p.cfg.cache
	err := items(arg, []string{"size=", "dir=", "directio"}, func(name, value string) (err error) {
		switch name {
		case "size":
			n, err := units.Parse(withUnit(value))
			if err != nil || n < cache.MinSize || n > math.MaxInt64 {
				return refuse("Invalid cache size '%s': must be a size of at least 1M", value)
			}
			c.Size = int64(n)
		case "dir":
			if c.Dir, err = p.absolute(value); err != nil || value == "" {
				return refuse("Invalid cache directory '%s'", value)
			}
		case "directio":
			c.DirectIO = true
		}
		return nil
	})
	if err == nil && c.Size == 0 {
		return refuse("The object cache needs a size: -w size=SIZE")
	}
	return err
}

// bootID identifies this start of the machine. It is empty if the kernel does not tell.
func bootID() string {
	id, _ := os.ReadFile("/proc/sys/kernel/random/boot_id")
	return string(id)
}
