"""Each test causes a fault, follows the advice of `doctor`, and checks that the finding ends."""
