"""The parts of `etcdctl.py`."""
