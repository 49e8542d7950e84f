"""What scheduled jobs and queue workers share: calling a function, and the order of a shutdown."""
