"""How a member starts: it inspects its data, surveys its peers, decides, and acts on the plan."""
