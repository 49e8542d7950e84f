"""Shows and compares values, including the objects of Kubernetes."""
