"""Test cases for alerting rules, in the format of `promtool test rules`."""


def promtool_test(inputs: dict[str, str], minutes: int, firing: dict[str, str]) -> dict:
    expected = [
        {"labels": f'{{alertname="{name}",severity="{severity}"}}', "value": 1}
        for name, severity in firing.items()
    ]
    query = 'max by (alertname, severity) (ALERTS{alertstate="firing"})'
    return {
        "interval": "1m",
        "input_series": [
            {"series": name, "values": f"{values}x{minutes}"} for name, values in inputs.items()
        ],
        "promql_expr_test": [{"expr": query, "eval_time": f"{minutes}m", "exp_samples": expected}],
    }
