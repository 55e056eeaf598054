package main

// setTrash parses how long the trash keeps deleted VDIs. The store takes 0 for its
// default, so "0" becomes a negative time.
func (p *parser) setTrash(arg string) (err error) {
	if arg == "0" {
		p.cfg.trash = -1
		return nil
	}
	p.cfg.trash, err = parseLong(arg)
	return err
}
